{{- if (.Values.networkPolicy).enabled }}
{{- $release := omit (include "kv.selector" . | fromYaml) "app.kubernetes.io/component" }}
# Members and the resize job talk over UDP. A rule without `protocol` means TCP, so a policy written for etcd splits the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "kv.name" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $release | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 7301, protocol: UDP}
      from:
        - podSelector:
            matchLabels: {{- toYaml $release | nindent 14 }}
    - ports:
        - {port: 2379, protocol: TCP}
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - {port: 2381, protocol: TCP}
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
