{{- $pod := include "gossamer.pod" (list . "task" "-test" (include "gossamer.taskPod" (list . "test" "--service=$(NAME)"))) | fromYaml }}
{{- $metadata := include "gossamer.metadata" (list . "-test" (.Values.roles).task (dict "annotations" (dict "helm.sh/hook" "test"))) | fromYaml }}
apiVersion: v1
kind: Pod
metadata: {{- merge $metadata $pod.metadata | toYaml | nindent 2 }}
spec: {{- toYaml $pod.spec | nindent 2 }}
