# See docs/reference/kubernetes.md.
#
#   echo "REDISCLI_AUTH=$(openssl rand -hex 32)" > deploy/kubernetes/cluster/secret.env
#   kubectl create namespace orders
#   kubectl apply -n orders -k deploy/kubernetes/cluster
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [agent.yaml, backup.yaml, nodes.yaml, services.yaml]
configurations: [names.yaml]
configMapGenerator:
  - name: redis
    files: [server.conf, pod.json]
secretGenerator:
  - name: redis
    envs: [secret.env]
    options: {disableNameSuffixHash: true} # running pods apply a new password
images:
  - name: gossamer # built by deploy/Containerfile; put the name of your registry here
    newName: gossamer
    newTag: "0.9.0" # a fixed tag: with `latest` every restart may pull another version
