{{- /* A list: the root context, the suffix, the Service's values, and the rest of its spec. */}}
{{- define "gossamer.service" -}}
{{- $given := index . 2 | default dict -}}
{{- $spec := last . -}}
{{- $name := print (include "gossamer.name" (first .)) (index . 1) -}}
{{- $outside := list "NodePort" "LoadBalancer" -}}
{{- range $key, $types := dict "nodePort" $outside "externalTrafficPolicy" $outside "loadBalancerSourceRanges" (list "LoadBalancer") "loadBalancerClass" (list "LoadBalancer") -}}
{{- if and (get $given $key) (not (has $given.type $types)) -}}
{{- fail (printf "the Service %s: %s needs the type %s" $name $key (join " or " $types)) -}}
{{- end -}}
{{- end -}}
{{- range $key, $value := omit $given "labels" "annotations" "nodePort" -}}
{{- if $value }}{{ $_ := set $spec $key $value }}{{ end -}}
{{- end -}}
{{- with $given.nodePort }}{{ $_ := set (first $spec.ports) "nodePort" . }}{{ end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "gossamer.metadata" (initial .) | nindent 2 }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}

{{- $name := include "gossamer.name" . }}
{{- $isSentinel := eq .Values.topology "sentinel" }}
{{- $services := .Values.services | default dict }}
{{- $redis := dict "name" "redis" "port" 6379 }}

{{- /* The pods find each other by these names before they are ready. */}}
{{- $headless := dict "clusterIP" "None" "publishNotReadyAddresses" true }}
{{- $ports := eq .Values.topology "cluster" | ternary (list $redis (dict "name" "bus" "port" 16379)) (list $redis) }}
{{- include "gossamer.service" (list . "-nodes" $services.nodes (merge (dict "selector" (dict "app" $name) "ports" $ports) $headless)) }}

{{- $spec := dict "selector" (dict "app" $name) "ports" (list (deepCopy $redis)) }}
{{- if $isSentinel }}
{{- $_ := set $spec.selector "gossamer/role" "primary" }}
{{- end }}
{{- if or $isSentinel (eq .Values.topology "standalone") }}
{{- /* A primary whose node has lost the API server is marked as not ready, but still serves. */}}
{{- $_ := set $spec "publishNotReadyAddresses" true }}
{{- end }}
{{- include "gossamer.service" (list . "" .Values.service $spec) }}

{{- if $isSentinel }}
{{- $inherited := omit .Values.service "nodePort" }}
{{- if ne (($services.replicas).type | default .Values.service.type) .Values.service.type }}
{{- $inherited = pick $inherited "labels" "annotations" "ipFamilies" "ipFamilyPolicy" }}
{{- end }}
{{- $given := include "gossamer.merged" (list $inherited $services.replicas) | fromJson }}
{{- include "gossamer.service" (list . "-replicas" $given (dict "selector" (dict "app" $name "gossamer/role" "replica") "ports" (list $redis))) }}
{{- $spec := dict "selector" (dict "app" (print $name "-sentinel")) "ports" (list (dict "name" "sentinel" "port" 26379)) }}
{{- include "gossamer.service" (list . "-sentinels" $services.sentinels (merge $spec $headless)) }}
{{- else if include "gossamer.listensAsSentinel" . }}
{{- $spec := dict "clusterIP" "None" "selector" (dict "app" $name) "ports" (list (dict "name" "sentinel" "port" 26379)) }}
{{- include "gossamer.service" (list . "-sentinels" $services.sentinels $spec) }}
{{- end }}

{{- if .Values.metrics.enabled }}
{{- $spec := dict "selector" (dict "app" (print $name "-metrics")) "ports" (list (dict "name" "metrics" "port" 63790)) }}
{{- include "gossamer.service" (list . "-metrics" $services.metrics $spec) }}
{{- end }}

{{- if and .Values.podDisruptionBudget.enabled (ne .Values.topology "standalone") }}
{{- range $suffix := ternary (list "" "-sentinel") (list "") $isSentinel }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "gossamer.metadata" (list $ $suffix) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}{{ $suffix }}}
{{- end }}
{{- end }}
