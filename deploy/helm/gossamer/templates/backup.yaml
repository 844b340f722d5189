{{- $backup := .Values.backup }}
{{- $arguments := list (include "gossamer.target" .) $backup.store "--system=$(POD_NAMESPACE).$(NAME)" }}
{{- with $backup.keep }}
{{- $arguments = append $arguments (printf "--keep=%s" .) }}
{{- end }}
{{- if eq $backup.mode "scheduled" }}
{{- $pod := include "gossamer.storePod" (list . "-backup" (prepend $arguments "backup")) }}
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "gossamer.metadata" (list . "-backup" (.Values.roles).backup) | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  suspend: {{ $backup.suspend }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template: {{- include "gossamer.pod" (list . "backup" "-backup" $pod) | nindent 8 }}
{{- else if eq $backup.mode "continuous" }}
{{- $pod := include "gossamer.storePod" (list . "-backup" (concat (list "backup" "follow") $arguments)) }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "gossamer.metadata" (list . "-backup" (.Values.roles).backup) | nindent 2 }}
spec:
  replicas: {{ ternary 0 1 $backup.suspend }}
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ include "gossamer.name" . }}-backup}
  template: {{- include "gossamer.pod" (list . "backup" "-backup" $pod) | nindent 4 }}
{{- end }}
