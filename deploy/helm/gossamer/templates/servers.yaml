{{- define "gossamer.serverPod" -}}
{{- $name := include "gossamer.name" . }}
{{- $isCluster := eq .Values.topology "cluster" }}
{{- $isSentinel := eq .Values.topology "sentinel" }}
metadata:
  annotations:
    {{- /* The running pods switch the durability themselves. */}}
    checksum/config: {{ include "gossamer.serverConf" . | replace "\ndurability quorum" "" | sha256sum | quote }}
spec:
  {{- /* If a manifest drops serviceAccountName, the API server restores it from the deprecated serviceAccount. */}}
  serviceAccountName: {{ ternary $name "default" $isSentinel }}
  automountServiceAccountToken: {{ $isSentinel }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  containers:
    - name: redis
      {{- include "gossamer.container" . | nindent 6 }}
        {{- include "gossamer.shellEnv" . | nindent 8 }}
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: MEMORY_LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: "1"}}}
      command: [gossamer, pod, server]
      args:
        {{- include "gossamer.podArgs" . | nindent 8 }}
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
        {{- if include "gossamer.listensAsSentinel" . }}
        - {name: sentinel, containerPort: 26379}
        {{- end }}
        - {name: status, containerPort: 9379}
      {{- include "gossamer.probes" . | nindent 6 }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: run, mountPath: /run/gossamer}
        {{- include "gossamer.mounts" . | nindent 8 }}
  volumes:
    - {name: run, emptyDir: {medium: Memory}}
    {{- include "gossamer.volumes" . | nindent 4 }}
    {{- if not .Values.persistence.enabled }}
    - {name: data, emptyDir: {}}
    {{- end }}
{{- end }}

{{- $replicas := and (eq .Values.topology "cluster") .Values.cluster.agentScales | ternary 0 (include "gossamer.servers" . | int) }}
{{- $annotations := set (include "gossamer.fixed" . | fromYaml) "gossamer/chart" .Chart.Name }}
{{- include "gossamer.statefulSet" (dict "root" . "role" "server" "suffix" "" "pod" (include "gossamer.serverPod" .) "service" "-nodes" "replicas" $replicas "size" .Values.persistence.size "annotations" $annotations) }}
