apiVersion: v1
kind: Pod
metadata:
  name: {{ include "gossamer.name" . }}-test
  labels: {{- include "gossamer.podLabels" (list . "-test") | nindent 4 }}
  annotations: {helm.sh/hook: test}
spec:
  {{- include "gossamer.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers: {{- include "gossamer.testContainer" . | nindent 4 }}
  volumes: {{- include "gossamer.volumes" . | nindent 4 }}
