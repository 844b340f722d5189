{{- $name := include "gossamer.name" . }}
{{- $isCluster := eq .Values.topology "cluster" }}
{{- $isSentinel := eq .Values.topology "sentinel" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "gossamer.metadata" (list . "") | nindent 2 }}
  annotations: {{- include "gossamer.fixed" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  {{- if not (and $isCluster .Values.cluster.agentScales) }}
  replicas: {{ include "gossamer.servers" . }}
  {{- end }}
  podManagementPolicy: Parallel
  {{- if ne .Values.topology "standalone" }}
  minReadySeconds: 5
  {{- end }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {{- include "gossamer.podLabels" (list . "") | nindent 8 }}
      annotations:
        {{- /* The running pods switch the durability themselves. */}}
        {{- merge (dict "checksum/config" (include "gossamer.serverConf" . | replace "\ndurability quorum" "" | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "gossamer.pod" . | nindent 6 }}
      {{- include "gossamer.spread" (list . "") | nindent 6 }}
      {{- if $isSentinel }}
      serviceAccountName: {{ $name }}
      {{- end }}
      automountServiceAccountToken: {{ $isSentinel }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      containers:
        - name: redis
          {{- include "gossamer.container" . | nindent 10 }}
            {{- include "gossamer.shellEnv" . | nindent 12 }}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: MEMORY_LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: "1"}}}
          command: [gossamer, pod, server]
          args:
            {{- include "gossamer.podArgs" . | nindent 12 }}
            - --name=$(POD_NAME).$(NODES_SERVICE).$(POD_NAMESPACE).svc
            - --ip=$(POD_IP)
            - --node=$(NODE_NAME)
            - --memory-limit=$(MEMORY_LIMIT)
            - --maxmemory-percent={{ .Values.maxmemoryPercent }}
            - --stop-within={{ div .Values.terminationGracePeriodSeconds 2 }}s
            {{- if $isSentinel }}
            - --role-label=gossamer/role
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            {{- if $isCluster }}
            - {name: bus, containerPort: 16379}
            {{- end }}
            - {name: status, containerPort: 9379}
          {{- include "gossamer.probes" . | nindent 10 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: run, mountPath: /run/gossamer}
            {{- include "gossamer.mounts" . | nindent 12 }}
      volumes:
        - {name: run, emptyDir: {medium: Memory}}
        {{- include "gossamer.volumes" . | nindent 8 }}
  {{- if .Values.persistence.enabled }}
  {{- include "gossamer.claim" (list . .Values.persistence.size) | nindent 2 }}
  {{- else }}
        - {name: data, emptyDir: {}}
  {{- end }}
