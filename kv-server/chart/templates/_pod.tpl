{{/* Fields that all pods of the chart share. */}}
{{- define "kv.pod" -}}
automountServiceAccountToken: false
# For a service named `kv`, Kubernetes would set variables that begin with KV_, like the settings.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* Labels and annotations of a pod that is no member. Takes the context and the pod's component. */}}
{{- define "kv.helperMetadata" -}}
{{- $root := first . -}}
{{- $own := include "kv.labels" $root | fromYaml -}}
{{- $_ := set $own "app.kubernetes.io/component" (last .) -}}
labels: {{- merge $own ($root.Values.podLabels | default dict) | toYaml | nindent 2 }}
{{- with $root.Values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* "true" if the release has the strict checks of logins by default. An upgrade keeps what the installation had. */}}
{{- define "kv.isStrict" -}}
{{- $kept := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-size" (include "kv.name" .)) -}}
{{ or .Release.IsInstall (eq (dig "data" "strictAuth" "" $kept) "true") }}
{{- end }}

{{/* Fields that all containers of the chart share. */}}
{{- define "kv.container" -}}
image: {{ include "kv.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- define "kv.keyVolume" -}}
- name: key
  secret:
    secretName: {{ include "kv.keySecret" . | quote }}
    # Mode 0440. The programs refuse a key that other users can read.
    defaultMode: 288
    items:
      - {key: key, path: key}
{{- end }}

{{/* Specification of the claim for a member's data. */}}
{{- define "kv.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- end }}
