{{- $name := include "gossamer.name" . }}
{{- if not .Values.auth.existingSecret }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $logins := dict "REDISCLI_AUTH" .Values.auth "GOSSAMER_STAT_PASSWORD" dict }}
{{- range $user, $settings := .Values.auth.users }}
{{- $_ := set $logins (printf "USER_%s" $user) $settings }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "gossamer.metadata" (list . "") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep} # like the volumes
data:
  GOSSAMER_STAT_USER: {{ b64enc "prometheus" }}
  {{- range $key, $login := $logins }}
  {{ $key }}: {{ $login.password | default "" | b64enc | default (get $installed $key) | default (randAlphaNum 40 | b64enc) | quote }}
  {{- with $login.previousPassword }}
  {{ $key }}_PREVIOUS: {{ b64enc . | quote }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "gossamer.metadata" (list . "-tls") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace (include "gossamer.tlsSecret" .)).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $hosts := list "localhost" }}
  {{- range $service := list "%s" "%s-replicas" "%s-sentinels" "*.%s-nodes" "*.%s-sentinels" }}
  {{- $host := printf $service $name }}
  {{- $long := printf "%s.%s.svc" $host $.Release.Namespace }}
  {{- $hosts = concat $hosts (list $host (trimSuffix ".svc" $long) $long (printf "%s.%s" $long $.Values.clusterDomain)) }}
  {{- end }}
  {{- $ca := genCA (printf "%s CA" $name) 3650 }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1") $hosts 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
