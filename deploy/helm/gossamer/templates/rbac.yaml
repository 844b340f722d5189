{{- $name := include "gossamer.name" . }}
{{- $isSentinel := eq .Values.topology "sentinel" }}
{{- if or $isSentinel (and (eq .Values.topology "cluster") .Values.cluster.agentScales) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "gossamer.metadata" (list . "" .Values.serviceAccount) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "gossamer.metadata" (list . "") | nindent 2 }}
rules:
  {{- if $isSentinel }}
  {{- /* As many as the schema allows: a pod that a scale-down removes still hands over. */}}
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ range $i := until 16 }}{{ if $i }}, {{ end }}{{ $name }}-{{ $i }}{{ end }}]
    verbs: [get, patch]
  {{- else }}
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "gossamer.metadata" (list . "") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}
{{- end }}
