{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "millstream.labels" . | nindent 6 }}
  endpoints:
    - port: admin
      path: /metrics
      # The alerts and the dashboard distinguish clusters by `job`.
      relabelings:
        - {targetLabel: job, replacement: {{ .Release.Namespace }}/{{ .Release.Name }}}
{{- end }}
