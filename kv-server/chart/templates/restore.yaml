{{- /* Makes the volume of the first member of a new cluster. It is applied by itself, before the installation. */ -}}
{{- if .Values.restore.enabled }}
{{- $name := include "kv.name" . }}
{{- $survivor := .Values.restore.fromClaim }}
{{- $until := .Values.restore.until }}
{{- if eq $survivor (printf "data-%s-0" $name) }}
  {{- fail "restore.fromClaim is the claim that the new cluster needs: give the new release another name" }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.selector" . | nindent 4 }}
  annotations:
    # In case `restore.enabled` was set for an installation by mistake.
    helm.sh/resource-policy: keep
spec: {{- include "kv.claim" . | nindent 2 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-restore
  namespace: {{ quote .Release.Namespace }}
  {{- include "kv.helperMetadata" (list . "restore") | nindent 2 }}
spec:
  {{- include "kv.pod" . | nindent 2 }}
  {{- with .Values.nodeAffinity }}
  affinity:
    nodeAffinity: {{- toYaml . | nindent 6 }}
  {{- end }}
  restartPolicy: Never
  containers:
    - name: restore
      {{- include "kv.container" . | nindent 6 }}
      {{- if $survivor }}
      args: [recover, /survivor, --id, "0", --members, "0={{ include "kv.members" . | replace "{}" "0" }}", --data, /data]
      {{- else if $until }}
      args:
        - restore
        {{- /* Helm reads numbers as floats, and would print a large one with an exponent. */}}
        - {{ printf "--until=%v" (kindIs "float64" $until | ternary (int64 $until) $until) | quote }}
        {{- with .Values.restore.cluster }}
        - {{ printf "--cluster=%s" . | quote }}
        {{- end }}
        {{- range $setting, $value := include "kv.backupSettings" . | fromJson }}
        - {{ printf "--%s=%s" (replace "_" "-" $setting) $value | quote }}
        {{- end }}
        - --id=0
        - --members=0={{ include "kv.members" . | replace "{}" "0" }}
        - --data=/data
      {{- else }}
      args: [restore, "-", {{ if .Values.restore.skipHashCheck }}--skip-hash-check, {{ end }}--id, "0", --members, "0={{ include "kv.members" . | replace "{}" "0" }}", --data, /data]
      stdin: true
      stdinOnce: true
      {{- end }}
      {{- $env := .Values.extraEnv | default list }}
      {{- if and $until .Values.backup.caSecret }}
        {{- $env = prepend $env (dict "name" "SSL_CERT_FILE" "value" "/backup-ca/ca.crt") }}
      {{- end }}
      {{- with $env }}
      env: {{- toYaml . | nindent 8 }}
      {{- end }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        {{- if $survivor }}
        - {name: survivor, mountPath: /survivor}
        - {name: scratch, mountPath: /tmp}
        {{- else if $until }}
        {{- with include "kv.backupMounts" . }}{{ trim . | nindent 8 }}{{ end }}
        {{- end }}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-{{ $name }}-0}
    {{- with $survivor }}
    - name: survivor
      persistentVolumeClaim: {claimName: {{ quote . }}}
    # For a copy of the survivor's index, so that its volume is only read.
    - name: scratch
      emptyDir: {}
    {{- end }}
    {{- if $until }}
    {{- with include "kv.backupVolumes" . }}{{ trim . | nindent 4 }}{{ end }}
    {{- end }}
{{- end }}
