{{- with .Values.restore.from }}
{{- $arguments := list "restore" . (include "gossamer.target" $) }}
{{- range $option := list "system" "to" }}
{{- with get $.Values.restore $option }}
{{- $arguments = append $arguments (printf "--%s=%s" $option .) }}
{{- end }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "gossamer.metadata" (list $ "-restore") | nindent 2 }}
  annotations: {helm.sh/hook: post-install}
spec:
  backoffLimit: 3 # an interrupted restore resumes; one into a release with other keys is refused
  template: {{- include "gossamer.storePod" (list $ "-restore" $arguments) | nindent 4 }}
{{- end }}
