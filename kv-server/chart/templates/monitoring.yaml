{{- $name := include "kv.name" . }}
{{- $labels := merge (include "kv.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "kv.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        # Alerts and dashboards tell clusters apart by the job. Those of etcd need `etcd` in it.
        - {action: replace, targetLabel: job, replacement: {{ include "kv.job" . }}}
        # The address changes with each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.rules }}
{{- if not .Values.monitoring.serviceMonitor }}
  {{- fail "monitoring.rules needs monitoring.serviceMonitor, whose metrics they read" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- toYaml $labels | nindent 4 }}
{{- /* Each release watches only its own cluster, so that no alert fires twice. */}}
{{- $rules := regexReplaceAllLiteral `job=~"[^"]*"` (.Files.Get "files/alerts.yml") (printf `job="%s"` (include "kv.job" .)) }}
spec: {{- $rules | nindent 2 }}
{{- end }}
