{{- with .Values.quotas }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "kv.name" $ }}-quotas
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "kv.labels" $ | nindent 4 }}
data:
  quotas.toml: |
    {{- range $prefix, $limits := . }}
    {{- /* A string of JSON is one of TOML too. Unlike a template, JSON prints a large number without an exponent. */}}
    [{{ toJson $prefix }}]
    {{- range $limit, $value := $limits }}
    {{ $limit }} = {{ toJson $value }}
    {{- end }}
    {{- end }}
{{- end }}
