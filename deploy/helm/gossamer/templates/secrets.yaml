{{- $name := include "gossamer.name" . }}
{{- /* Like the volumes, the Secrets outlive the release. */}}
{{- $kept := dict "annotations" (dict "helm.sh/resource-policy" "keep" "gossamer/chart" .Chart.Name) }}
{{- if not .Values.auth.existingSecret }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $logins := dict "REDISCLI_AUTH" .Values.auth "GOSSAMER_STAT_PASSWORD" dict }}
{{- range $user, $settings := .Values.auth.users }}
{{- $_ := set $logins (printf "USER_%s" $user) $settings }}
{{- end }}
apiVersion: v1
kind: Secret
metadata: {{- include "gossamer.metadata" (list . "" $kept) | nindent 2 }}
data:
  GOSSAMER_STAT_USER: {{ b64enc "prometheus" }}
  {{- range $key, $login := $logins }}
  {{ $key }}: {{ $login.password | default "" | b64enc | default (get $installed $key) | default (randAlphaNum 40 | b64enc) | quote }}
  {{- with $login.previousPassword }}
  {{ $key }}_PREVIOUS: {{ b64enc . | quote }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if .Values.tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "gossamer.metadata" (list . "-tls") | nindent 2 }}
spec:
  secretName: {{ include "gossamer.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ $name }}
  dnsNames: {{ include "gossamer.hosts" . }}
  ipAddresses: [127.0.0.1]
  usages: [digital signature, key encipherment, server auth, client auth]
{{- else if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "gossamer.metadata" (list . "-tls" $kept) | nindent 2 }}
type: kubernetes.io/tls
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace (include "gossamer.tlsSecret" .)).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $ca := genCA (printf "%s CA" $name) 3650 }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1") (include "gossamer.hosts" . | fromJsonArray) 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
