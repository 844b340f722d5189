{{- define "gossamer.sentinelPod" -}}
metadata:
  annotations:
    checksum/config: {{ include "gossamer.sentinelConf" . | sha256sum | quote }}
spec:
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  containers:
    - name: sentinel
      {{- include "gossamer.container" . | nindent 6 }}
        {{- include "gossamer.shellEnv" . | nindent 8 }}
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
      command: [gossamer, pod, sentinel]
      args:
        {{- include "gossamer.podArgs" . | nindent 8 }}
        - --name=$(POD_NAME).$(SENTINEL_SERVICE).$(POD_NAMESPACE).svc
        - --ip=$(POD_IP)
        - --node=$(NODE_NAME)
        - --stop-within={{ div .Values.terminationGracePeriodSeconds 2 }}s
      ports:
        - {name: sentinel, containerPort: 26379}
        - {name: status, containerPort: 9379}
      {{- include "gossamer.probes" . | nindent 6 }}
      resources: {{- toYaml .Values.sentinel.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        {{- include "gossamer.mounts" . | nindent 8 }}
  volumes:
    {{- include "gossamer.volumes" . | nindent 4 }}
    {{- if not .Values.persistence.enabled }}
    - {name: data, emptyDir: {}}
    {{- end }}
{{- end }}

{{- if eq .Values.topology "sentinel" }}
{{- include "gossamer.statefulSet" (dict "root" . "role" "sentinel" "suffix" "-sentinel" "pod" (include "gossamer.sentinelPod" .) "service" "-sentinels" "replicas" (int .Values.sentinel.sentinels) "size" .Values.sentinel.storageSize) }}
{{- end }}
