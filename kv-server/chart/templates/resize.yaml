{{- /*
Members must leave before their pods do: Kubernetes stops all surplus pods at once, which could cost the quorum.
If this job fails, Helm changes nothing else.
*/ -}}
{{- if .Values.resize.enabled }}
{{- $name := include "kv.name" . }}
{{- $replicas := int .Values.replicas }}

{{- /* The job cannot succeed without a quorum. It must not block the upgrade that repairs the pods. */}}
{{- $isRepair := false }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $ready := dig "status" "readyReplicas" 0 . | int }}
  {{- $isRepair = and (eq $ready 0) (ge $replicas (int .spec.replicas)) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-resize
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $isRepair | ternary "post-upgrade" "pre-upgrade" }},pre-rollback
    # A job that failed stays, for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # Also ends a job whose pod cannot start, so that it does not resize the cluster long after the upgrade has failed.
  activeDeadlineSeconds: {{ add .Values.resize.timeoutSeconds 60 }}
  template:
    metadata:
      labels:
        {{- include "kv.labels" . | nindent 8 }}
        app.kubernetes.io/component: resize
    spec:
      {{- include "kv.pod" . | nindent 6 }}
      {{- with .Values.nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: resize
          {{- include "kv.container" . | nindent 10 }}
          command: [/kv-client]
          args: [member, resize, {{ quote $replicas }}]
          env:
            - name: KV_ENDPOINTS
              value: "{{ range $number := until $replicas }}{{ include "kv.members" $ | replace "{}" (toString $number) }},{{ end }}"
            - {name: KV_KEY_FILE, value: /keys/key}
            - {name: KV_TIMEOUT, value: {{ .Values.resize.timeoutSeconds }}s}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 64Mi}
          volumeMounts:
            - {name: key, mountPath: /keys, readOnly: true}
      volumes: {{- include "kv.keyVolume" . | nindent 8 }}
{{- end }}
