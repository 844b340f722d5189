{{- if .Values.metrics.enabled }}
{{- $name := include "gossamer.name" . }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "gossamer.metadata" (list . "-metrics") | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels: {app: {{ $name }}-metrics}
  template:
    metadata:
      labels: {{- include "gossamer.podLabels" (list . "-metrics") | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      {{- include "gossamer.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: metrics
          {{- include "gossamer.container" . | nindent 10 }}
            - name: GOSSAMER_STAT_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ include "gossamer.secret" . }}, key: GOSSAMER_STAT_PASSWORD}}
          command: [gossamer, stat]
          args:
            - {{ include "gossamer.target" . | quote }}
            - 5s
            - --server=63790
            - --bind=$(POD_IP)
            {{- include "gossamer.toolArgs" . | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 63790}
          readinessProbe:
            tcpSocket: {port: metrics}
          resources: {{- toYaml .Values.metrics.resources | nindent 12 }}
          volumeMounts: {{- include "gossamer.mounts" . | nindent 12 }}
      volumes: {{- include "gossamer.volumes" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata: {{- include "gossamer.metadata" (list . "-metrics") | nindent 2 }}
spec:
  selector: {app: {{ $name }}-metrics}
  ports:
    - {name: metrics, port: 63790}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- merge (dict) .Values.metrics.serviceMonitor.labels (include "gossamer.labels" (list . "-metrics") | fromYaml) | toYaml | nindent 4 }}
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
metadata:
  name: {{ $name }}
  labels: {{- merge (dict) .Values.metrics.prometheusRule.labels (include "gossamer.labels" (list . "-metrics") | fromYaml) | toYaml | nindent 4 }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- end }}
