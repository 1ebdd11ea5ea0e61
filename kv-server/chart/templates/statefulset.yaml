{{- include "kv.check" . -}}
{{- $name := include "kv.name" . -}}
{{- $any := .Values.ipv6 | ternary "[::]" "0.0.0.0" -}}
{{- $hasTls := ne .Values.tls.mode "none" -}}
# The size is not a part of the pods' template, so that scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-size
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.labels" . | nindent 4 }}
data:
  size: {{ quote .Values.replicas }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "kv.labels" . | nindent 4 }}
  annotations:
    # As it was written: Kubernetes turns the 1024Mi of a claim into 1Gi.
    kv/storage-size: {{ .Values.storage.size }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.replicas }}
  # No member is ready without a quorum, so none may wait for another one to be ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds | default 0 }}
  selector:
    matchLabels: {{- include "kv.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kv.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if or .Values.podAnnotations .Values.quotas }}
      annotations:
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- with .Values.quotas }}
        # Kubernetes sends no SIGHUP, so new quotas restart the members, one after another.
        kv/quotas-checksum: {{ toJson . | sha256sum | quote }}
        {{- end }}
      {{- end }}
    spec:
      {{- include "kv.pod" . | nindent 6 }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity:
          {{- if eq .Values.spread.nodes "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "kv.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "kv.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "kv.selector" . | nindent 14 }}
      containers:
        - name: kv
          {{- include "kv.container" . | nindent 10 }}
          args: [run]
          env:
            # The server takes the number at the end of the pod's name.
            - name: KV_ID
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: KV_NAME, value: $(KV_ID)}
            - {name: KV_MEMBERS, value: {{ include "kv.members" . | quote }}}
            - name: KV_SIZE
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-size, key: size}
            - {name: KV_LISTEN, value: "{{ $any }}:7301"}
            - {name: KV_DATA, value: /data}
            - {name: KV_KEY_FILE, value: /keys/key}
            - {name: KV_REPLACE_LOST, value: "true"}
            - {name: KV_HTTP, value: "{{ $any }}:2379"}
            - {name: KV_HTTP_ADVERTISE, value: "{{ include "kv.scheme" . }}://$(KV_ID).{{ include "kv.domain" . }}:2379"}
            - {name: KV_HTTP_METRICS, value: "{{ $any }}:2381"}
            {{- if $hasTls }}
            - {name: KV_HTTP_TLS_CERT, value: /tls/tls.crt}
            - {name: KV_HTTP_TLS_KEY, value: /tls/tls.key}
            {{- end }}
            {{- if .Values.tls.clientAuth }}
            - {name: KV_HTTP_CLIENT_CA, value: /tls/ca.crt}
            {{- else }}
            - {name: KV_HTTP_INSECURE, value: "true"}
            {{- end }}
            {{- if .Values.quotas }}
            - {name: KV_QUOTA_FILE, value: /quotas/quotas.toml}
            {{- end }}
            # For `kubectl exec POD -- /kv-client`.
            - {name: KV_ENDPOINTS, value: "127.0.0.1:7301"}
            {{- range $setting, $value := include "kv.backupSettings" . | fromJson }}
            - {name: KV_{{ upper $setting }}, value: {{ quote $value }}}
            {{- end }}
            {{- if (.Values.backup).caSecret }}
            - {name: SSL_CERT_FILE, value: /backup-ca/ca.crt}
            {{- end }}
            {{- range $setting, $value := .Values.settings }}
            {{- /* Helm reads numbers as floats, and would print a large one with an exponent. */}}
            - name: KV_{{ upper $setting }}
              value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: metrics, containerPort: 2381}
            - {name: peer, containerPort: 7301, protocol: UDP}
          # /livez also succeeds while a node reads its data, and without a quorum, which no restart brings back.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: key, mountPath: /keys, readOnly: true}
            {{- if $hasTls }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- if .Values.quotas }}
            - {name: quotas, mountPath: /quotas, readOnly: true}
            {{- end }}
            {{- with include "kv.backupMounts" . }}{{ trim . | nindent 12 }}{{ end }}
      volumes:
        {{- include "kv.keyVolume" . | nindent 8 }}
        {{- if $hasTls }}
        - name: tls
          secret:
            secretName: {{ include "kv.tlsSecret" . | quote }}
            defaultMode: 288
        {{- end }}
        {{- if .Values.quotas }}
        - name: quotas
          configMap: {name: {{ $name }}-quotas}
        {{- end }}
        {{- with include "kv.backupVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "kv.claim" . | nindent 8 }}
