{{/*
Names and metadata. `helm upgrade --reuse-values` ignores this chart's values.yaml, so every template must accept the
absence of a value that chart 0.3.0 did not have.
*/}}

{{- define "gossamer.isSubchart" -}}
{{- if contains "/charts/" .Template.BasePath }}true{{ end -}}
{{- end -}}

{{/* An API server answers with a list even if that has no items. Without one, `lookup` returns an empty map. */}}
{{- define "gossamer.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/* Whether this is a subchart with values that chart 0.3.0 accepted. It had no templateOnly, nameOverride or groups. */}}
{{- define "gossamer.hasFirstValues" -}}
{{- if and (include "gossamer.isSubchart" .) (not (or .Values.templateOnly .Values.nameOverride (eq .Values.topology "group"))) }}true{{ end -}}
{{- end -}}

{{/*
Whether this subchart may have been installed by chart 0.3.0, with no cluster to ask. It then keeps that version's names
and claim templates. 0.3.0 could not install two subcharts without fullnameOverride, because their names were the same.
*/}}
{{- define "gossamer.keepsFirstLayout" -}}
{{- if and (include "gossamer.hasFirstValues" .) (lt (get .Release "gossamer.unnamed" | default 0 | int) 2) -}}
{{- if not (include "gossamer.seesCluster" .) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* A global value, if it is a string: the parent may use the key for something else. A list: the root context, and the key. */}}
{{- define "gossamer.globalString" -}}
{{- $value := get ((first .).Values.global | default dict) (last .) -}}
{{- if kindIs "string" $value }}{{ $value }}{{ end -}}
{{- end -}}

{{/* It is stored in the root context, because finding it can take requests to the API server. */}}
{{- define "gossamer.name" -}}
{{- if not (hasKey . "ObjectName") -}}
{{- $name := .Release.Name -}}
{{- if .Values.fullnameOverride -}}
{{- $name = .Values.fullnameOverride -}}
{{- else if .Values.nameOverride -}}
{{- $name = printf "%s-%s" $name .Values.nameOverride -}}
{{- else if include "gossamer.isSubchart" . -}}
{{- $name = include "gossamer.subchartName" . -}}
{{- end -}}
{{- $_ := set . "ObjectName" $name -}}
{{- end -}}
{{- .ObjectName -}}
{{- end -}}

{{/* RELEASE-ALIAS, unless the subchart is or may be installed under the release's name, or has left its Secret there. */}}
{{- define "gossamer.subchartName" -}}
{{- $name := printf "%s-%s" .Release.Name (.Chart.Name | lower | replace "_" "-") -}}
{{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- if include "gossamer.keepsFirstLayout" . }}{{ $name = .Release.Name }}{{ end -}}
{{- range list (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) (lookup "v1" "Secret" .Release.Namespace .Release.Name) -}}
{{- if and (include "gossamer.isOfRelease" (list $ .)) (eq (dig "metadata" "annotations" "gossamer/chart" $.Chart.Name .) $.Chart.Name) -}}
{{- $name = $.Release.Name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* A list: the root context, and an installed object. */}}
{{- define "gossamer.isOfRelease" -}}
{{- $labels := dig "metadata" "labels" dict (last .) -}}
{{- if and (eq (get $labels "app.kubernetes.io/name") "gossamer") (eq (get $labels "app.kubernetes.io/instance") (first .).Release.Name) }}true{{ end -}}
{{- end -}}

{{- define "gossamer.secret" -}}
{{- .Values.auth.existingSecret | default (include "gossamer.name" .) -}}
{{- end -}}

{{- define "gossamer.secretKey" -}}
{{- .Values.auth.existingSecretKey | default "REDISCLI_AUTH" -}}
{{- end -}}

{{- define "gossamer.tlsSecret" -}}
{{- .Values.tls.existingSecret | default (printf "%s-tls" (include "gossamer.name" .)) -}}
{{- end -}}

{{/* The names in the certificate, as a JSON list. */}}
{{- define "gossamer.hosts" -}}
{{- $hosts := list "localhost" -}}
{{- range $service := list "%s" "%s-replicas" "%s-sentinels" "*.%s-nodes" "*.%s-sentinels" -}}
{{- $host := printf $service (include "gossamer.name" $) -}}
{{- $long := printf "%s.%s.svc" $host $.Release.Namespace -}}
{{- $hosts = concat $hosts (list $host (trimSuffix ".svc" $long) $long (printf "%s.%s" $long $.Values.clusterDomain)) -}}
{{- end -}}
{{- toJson $hosts -}}
{{- end -}}

{{- define "gossamer.listensAsSentinel" -}}
{{- if and (eq .Values.topology "group") (.Values.group).listenAsSentinel }}true{{ end -}}
{{- end -}}

{{- define "gossamer.groupName" -}}
{{- (.Values.group).name | default "mymaster" -}}
{{- end -}}

{{/* The number of servers. */}}
{{- define "gossamer.servers" -}}
{{- if eq .Values.topology "cluster" -}}
{{- mul .Values.cluster.shards (add1 .Values.cluster.replicas) -}}
{{- else if eq .Values.topology "sentinel" -}}
{{- add1 .Values.sentinel.replicas -}}
{{- else if eq .Values.topology "group" -}}
{{- (.Values.group).members | default 3 -}}
{{- else -}}
1
{{- end -}}
{{- end -}}

{{/* Whether all servers form one quorum. */}}
{{- define "gossamer.isOneQuorum" -}}
{{- if or (eq .Values.topology "group") (and (eq .Values.topology "sentinel") (eq .Values.durability "quorum")) }}true{{ end -}}
{{- end -}}

{{/* A quantity as a number. The API server respells quantities: 1.5Gi becomes 1536Mi. */}}
{{- define "gossamer.number" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 -}}
{{- mulf (regexFind "^[0-9.]+([eE][-+]?[0-9]+)?" (toString .)) (get $units (regexFind "[A-Za-z]*$" (toString .))) -}}
{{- end -}}

{{/* A list of settings, as one JSON object. Of two maps, the keys are merged; otherwise the later value wins. */}}
{{- define "gossamer.merged" -}}
{{- $result := dict -}}
{{- range compact . -}}
{{- range $key, $value := deepCopy . -}}
{{- if and (kindIs "map" $value) (kindIs "map" (get $result $key)) -}}
{{- range $inner, $each := $value }}{{ $_ := set (get $result $key) $inner $each }}{{ end -}}
{{- else -}}
{{- $_ := set $result $key $value -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $result -}}
{{- end -}}

{{/*
The labels and annotations of an object or a pod. A list: the root context, the suffix of a component's name, such as
"-sentinel", and any number of settings that may have `labels` and `annotations`.
*/}}
{{- define "gossamer.labelsAndAnnotations" -}}
{{- $ := first . -}}
{{- $given := include "gossamer.merged" (prepend (slice . 2) (dict "labels" $.Values.commonLabels)) | fromJson -}}
{{- $labels := $given.labels | default dict -}}
{{- range list "app" "gossamer/role" "app.kubernetes.io/name" "app.kubernetes.io/instance" -}}
{{- if hasKey $labels . }}{{ fail (printf "the label `%s` is set by the chart" .) }}{{ end -}}
{{- end -}}
{{- $own := dict "app" (print (include "gossamer.name" $) (index . 1)) "app.kubernetes.io/name" "gossamer" "app.kubernetes.io/instance" $.Release.Name "app.kubernetes.io/managed-by" $.Release.Service -}}
labels: {{- merge $labels $own | toYaml | nindent 2 }}
{{- with $given.annotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The metadata of an object. It takes the same list. */}}
{{- define "gossamer.metadata" -}}
{{- $ := first . -}}
name: {{ include "gossamer.name" $ }}{{ index . 1 }}
{{ include "gossamer.labelsAndAnnotations" (concat (list $ (index . 1) (dict "annotations" $.Values.commonAnnotations)) (slice . 2)) }}
{{- end -}}
