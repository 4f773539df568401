{{- $labels := dict "labels" .Values.monitoring.labels }}
{{- $metadata := merge (include "ottla.metadata" (list . "") | fromYaml) $labels }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{ toJson $metadata }}
spec:
  # The alerts select job="ottla".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "ottla.nodeSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - {port: http, path: /metrics}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{ toJson $metadata }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboards }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ottla.metadata" (list . "-dashboards") | nindent 2 }}
    grafana_dashboard: "1"
data:
  {{- range $path, $_ := .Files.Glob "files/*.json" }}
  ottla-{{ base $path }}: {{ $.Files.Get $path | quote }}
  {{- end }}
{{- end }}
