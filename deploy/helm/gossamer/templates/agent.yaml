{{- define "gossamer.agentPod" -}}
spec:
  serviceAccountName: {{ ternary (include "gossamer.name" .) "default" .Values.cluster.agentScales }}
  automountServiceAccountToken: {{ .Values.cluster.agentScales }}
  containers:
    - name: agent
      {{- include "gossamer.container" . | nindent 6 }}
      command: [gossamer, pod, agent]
      args:
        {{- include "gossamer.podArgs" . | nindent 8 }}
        - --ip=$(POD_IP)
        - --dns=$(NODES_SERVICE):6379
        - --shards={{ .Values.cluster.shards }}
        - --replicas={{ .Values.cluster.replicas }}
        {{- if .Values.cluster.agentScales }}
        - --scale-in
        - --statefulset=$(NAME)
        {{- end }}
      ports:
        - {name: status, containerPort: 9379}
      {{- include "gossamer.probes" . | nindent 6 }}
      resources: {{- toYaml .Values.cluster.agentResources | nindent 8 }}
      volumeMounts: {{- include "gossamer.mounts" . | nindent 8 }}
  volumes: {{- include "gossamer.volumes" . | nindent 4 }}
{{- end }}

{{- if eq .Values.topology "cluster" }}
{{- $name := include "gossamer.name" . }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "gossamer.metadata" (list . "-agent" (.Values.roles).agent) | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate} # two agents with different targets would undo each other's work
  progressDeadlineSeconds: 86400 # it is ready when the slots have moved
  selector:
    matchLabels: {app: {{ $name }}-agent}
  template: {{- include "gossamer.pod" (list . "agent" "-agent" (include "gossamer.agentPod" .)) | nindent 4 }}
{{- end }}
