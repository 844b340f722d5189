"""`gossamer pod`: the main processes of the pods that the Helm chart creates. See docs/design/pods.md."""
