{{- define "gossamer.metricsPod" -}}
spec:
  automountServiceAccountToken: false
  containers:
    - name: metrics
      {{- include "gossamer.container" . | nindent 6 }}
        - name: GOSSAMER_STAT_PASSWORD
          valueFrom: {secretKeyRef: {name: {{ include "gossamer.secret" . }}, key: GOSSAMER_STAT_PASSWORD}}
      command: [gossamer, stat]
      args:
        - {{ include "gossamer.target" . | quote }}
        - 5s
        - --server=63790
        - --bind=$(POD_IP)
        {{- include "gossamer.toolArgs" . | nindent 8 }}
      ports:
        - {name: metrics, containerPort: 63790}
      readinessProbe:
        tcpSocket: {port: metrics}
      resources: {{- toYaml .Values.metrics.resources | nindent 8 }}
      volumeMounts: {{- include "gossamer.mounts" . | nindent 8 }}
  volumes: {{- include "gossamer.volumes" . | nindent 4 }}
{{- end }}

{{- if .Values.metrics.enabled }}
{{- $name := include "gossamer.name" . }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "gossamer.metadata" (list . "-metrics" (.Values.roles).metrics) | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {app: {{ $name }}-metrics}
  template: {{- include "gossamer.pod" (list . "metrics" "-metrics" (include "gossamer.metricsPod" .)) | nindent 4 }}
{{- $metadata := set (include "gossamer.metadata" (list . "-metrics") | fromYaml) "name" $name }}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- mergeOverwrite (deepCopy $metadata) (dict "labels" (.Values.metrics.serviceMonitor.labels | default dict)) | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {app: {{ $name }}-metrics}
  endpoints:
    - port: metrics
      interval: {{ .Values.metrics.serviceMonitor.interval | quote }}
      honorLabels: true
      basicAuth:
        username: {name: {{ include "gossamer.secret" . }}, key: GOSSAMER_STAT_USER}
        password: {name: {{ include "gossamer.secret" . }}, key: GOSSAMER_STAT_PASSWORD}
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- mergeOverwrite (deepCopy $metadata) (dict "labels" (.Values.metrics.prometheusRule.labels | default dict)) | toYaml | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- end }}
