{{- /* The jobs that tell the cluster its size. Once it has one, the setting of a pod no longer counts. */ -}}

{{- define "kv.resizeJob" }}
  {{- $replicas := int .Values.replicas }}
  # Also ends a job whose pod cannot start, so that it does not resize the cluster long after the upgrade has failed.
  activeDeadlineSeconds: {{ add .Values.resize.timeoutSeconds 60 }}
  template:
    metadata: {{- include "kv.helperMetadata" (list . "resize") | nindent 6 }}
    spec:
      {{- $arguments := list "member" "resize" (toString $replicas) }}
      {{- include "kv.clientPod" (list . "resize" $arguments .Values.resize.timeoutSeconds) | nindent 6 }}
{{- end }}

{{- if .Values.resize.enabled }}
{{- $name := include "kv.name" . }}

{{- /*
No member serves in an installation over kept volumes, and in an upgrade that repairs the pods. A hook before the
change would wait for them in vain, and one after it would not run with `--wait` until the new pods are members.
So an ordinary job runs beside the pods. An upgrade that takes pods away never goes this way.
*/}}
{{- $runsBeside := false }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $ready := dig "status" "readyReplicas" 0 . | int }}
  {{- $runsBeside = and (eq $ready 0) (ge (int $.Values.replicas) (int .spec.replicas)) }}
{{- else }}
  {{- $runsBeside = not (empty (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name))) }}
{{- end }}
---
# Members must leave before their pods do: Kubernetes stops all surplus pods at once, which could cost the quorum.
# If this job fails, Helm leaves the pods as they are.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-resize
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $runsBeside | ternary "pre-rollback" "pre-upgrade,pre-rollback" }}
    # A job that failed stays, for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  {{- include "kv.resizeJob" . }}
{{- if $runsBeside }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # The pod of a job cannot be changed, so each revision has its own.
  name: {{ $name }}-size-{{ .Release.Revision }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.labels" . | nindent 4 }}
spec:
  # After a failed upgrade, Helm loses track of it. A later installation must not find it finished.
  ttlSecondsAfterFinished: 60
  {{- include "kv.resizeJob" . }}
{{- end }}
{{- end }}
