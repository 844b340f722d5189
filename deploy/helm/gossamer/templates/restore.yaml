{{- with .Values.restore.from }}
{{- $arguments := list "restore" . (include "gossamer.target" $) }}
{{- range $option := list "system" "to" }}
{{- with get $.Values.restore $option }}
{{- $arguments = append $arguments (printf "--%s=%s" $option .) }}
{{- end }}
{{- end }}
{{- /* Argo CD would run a hook at every sync. It creates an ordinary Job once, here after all other objects. */}}
{{- $when := $.Values.templateOnly | default false | ternary (dict "argocd.argoproj.io/sync-wave" "1") (dict "helm.sh/hook" "post-install") }}
{{- $pod := include "gossamer.storePod" (list $ "-restore" $arguments) }}
apiVersion: batch/v1
kind: Job
metadata: {{- include "gossamer.metadata" (list $ "-restore" ($.Values.roles).backup (dict "annotations" $when)) | nindent 2 }}
spec:
  backoffLimit: 3 # an interrupted restore resumes; one into a release with other keys is refused
  template: {{- include "gossamer.pod" (list $ "backup" "-restore" $pod) | nindent 4 }}
{{- end }}
