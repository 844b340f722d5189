{{/* The files of the ConfigMap. */}}

{{- define "gossamer.serverConf" -}}
{{- if .Values.persistence.enabled -}}
appendonly yes
{{- else -}}
save ""
{{- end }}
{{- if or (eq .Values.durability "quorum") (eq .Values.topology "group") }}
durability quorum
{{- end }}
{{- if eq .Values.topology "group" }}
group-name {{ include "gossamer.groupName" . }}
save ""
{{- end }}
{{- if include "gossamer.listensAsSentinel" . }}
group-sentinel-port 26379
{{- end }}
{{- if eq .Values.topology "cluster" }}
cluster-node-timeout 5000
{{- if .Values.tls.enabled }}
cluster-preferred-endpoint-type hostname
{{- end }}
{{- end }}
{{- if .Values.tls.enabled }}
tls-auth-clients {{ ternary "yes" "no" .Values.tls.authClients }}
{{- end }}
{{- with .Values.config }}
{{ trim . }}
{{- end }}
{{ end -}}

{{- define "gossamer.sentinelConf" -}}
{{- $group := .Values.sentinel.primaryName -}}
sentinel resolve-hostnames yes
sentinel announce-hostnames yes
# The pod replaces PRIMARY.
sentinel monitor {{ $group }} PRIMARY 6379 {{ add1 (div .Values.sentinel.sentinels 2) }}
sentinel down-after-milliseconds {{ $group }} 5000
sentinel failover-timeout {{ $group }} 10000
{{- if .Values.tls.enabled }}
tls-auth-clients {{ ternary "yes" "no" .Values.tls.authClients }}
{{- end }}
{{- with .Values.sentinel.config }}
{{ trim . }}
{{- end }}
{{ end -}}
