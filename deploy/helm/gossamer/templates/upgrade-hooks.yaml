{{- /* A list: the root context, the suffix, the hook, and the YAML of the pod. */}}
{{- define "gossamer.hook" -}}
{{- $ := first . -}}
{{- $annotations := dict "helm.sh/hook" (index . 2) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "gossamer.metadata" (list $ (index . 1) ($.Values.roles).task (dict "annotations" $annotations)) | nindent 2 }}
spec:
  backoffLimit: 1
  template: {{- include "gossamer.pod" (list $ "task" (index . 1) (last .)) | nindent 4 }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "gossamer.name" .) }}
{{- if and (eq $.Values.topology "group") (eq (dig "metadata" "annotations" "gossamer/topology" "" .) "sentinel") }}
{{- /* It runs before anything changes, so it sees the ConfigMap and the pods of the Sentinel topology. */}}
{{- $before := set (omit $ "Values") "Values" (set (deepCopy $.Values) "topology" "sentinel") }}
{{- $task := list $before "convert" }}
{{- if include "gossamer.listensAsSentinel" $ }}{{ $task = append $task "--listen-as-sentinel" }}{{ end }}
{{- include "gossamer.hook" (list $ "-convert" "pre-upgrade" (include "gossamer.taskPod" $task)) }}
{{- else if and (include "gossamer.isOneQuorum" $) (ne (int .spec.replicas) (include "gossamer.servers" $ | int)) }}
{{- /* The members change after the pods. Helm waits for a hook until its own --timeout. */}}
{{- include "gossamer.hook" (list $ "-scale" "post-upgrade" (include "gossamer.taskPod" (list $ "test" "--service=$(NAME)" "--wait=1h"))) }}
{{- end }}
{{- end }}
