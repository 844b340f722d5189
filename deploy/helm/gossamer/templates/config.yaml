{{- $isSentinel := eq .Values.topology "sentinel" }}
{{- $users := dict }}
{{- range $user, $settings := .Values.auth.users }}
{{- $_ := set $users $user $settings.rules }}
{{- end }}
{{- $pod := dict "servers" (include "gossamer.servers" . | int) "sentinels" (ternary .Values.sentinel.sentinels 0 $isSentinel) "users" $users }}
{{- if $isSentinel }}
{{- /* With a quorum, a promoted replica fetches what it lacks. */}}
{{- $_ := set $pod "primaryGraceSeconds" (eq .Values.durability "quorum" | ternary 0 .Values.sentinel.primaryGraceSeconds) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "gossamer.metadata" (list . "") | nindent 2 }}
data:
  server.conf: | {{- include "gossamer.serverConf" . | trim | nindent 4 }}
  {{- if $isSentinel }}
  sentinel.conf: | {{- include "gossamer.sentinelConf" . | trim | nindent 4 }}
  {{- end }}
  pod.json: | {{- toPrettyJson $pod | nindent 4 }}
