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

{{/* Specification of a pod that runs kv-client once. Takes the context, a name, the arguments and a timeout in seconds. */}}
{{- define "kv.clientPod" -}}
{{- $root := index . 0 -}}
{{- $container := index . 1 -}}
{{- $arguments := index . 2 -}}
{{- $seconds := index . 3 -}}
{{- with $root -}}
{{ include "kv.pod" . }}
{{- with .Values.nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
restartPolicy: Never
containers:
  - name: {{ $container }}
    {{- include "kv.container" . | nindent 4 }}
    command: [/kv-client]
    args: {{ toJson $arguments }}
    env:
      - name: KV_ENDPOINTS
        value: "{{ range $number := until (int .Values.replicas) }}{{ include "kv.members" $root | replace "{}" (toString $number) }},{{ end }}"
      - {name: KV_KEY_FILE, value: /keys/key}
      - {name: KV_TIMEOUT, value: {{ $seconds }}s}
      {{- if eq $container "resize" }}
      # An upgrade may be what brings the quorum back. Earlier images ignore the variable, but would refuse the flag.
      - {name: KV_ALLOW_NO_QUORUM, value: "true"}
      {{- end }}
      {{- with .Values.extraEnv }}{{ toYaml . | nindent 6 }}{{ end }}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {memory: 64Mi}
    volumeMounts:
      - {name: key, mountPath: /keys, readOnly: true}
volumes: {{- include "kv.keyVolume" . | nindent 2 }}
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
