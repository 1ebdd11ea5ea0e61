{{- define "kv.certManagerHead" }}
---
apiVersion: cert-manager.io/v1
kind: {{ .kind }}
metadata:
  name: {{ include "kv.name" .root }}-{{ .suffix }}
  namespace: {{ quote .root.Release.Namespace }}
  labels: {{- include "kv.labels" .root | nindent 4 }}
{{- end }}

{{- if eq .Values.tls.mode "certManager" }}
{{- $name := include "kv.name" . }}
{{- $issuer := .Values.tls.issuerRef | default (dict "name" (printf "%s-ca" $name)) }}

{{- if not .Values.tls.issuerRef }}
{{- include "kv.certManagerHead" (dict "root" . "kind" "Issuer" "suffix" "self-signed") }}
spec:
  selfSigned: {}
{{- include "kv.certManagerHead" (dict "root" . "kind" "Certificate" "suffix" "ca") }}
spec:
  secretName: {{ $name }}-ca
  isCA: true
  commonName: {{ $name }}-ca
  duration: 87600h
  # With the same key, certificates stay valid when the authority is renewed.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
{{- include "kv.certManagerHead" (dict "root" . "kind" "Issuer" "suffix" "ca") }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}

{{- include "kv.certManagerHead" (dict "root" . "kind" "Certificate" "suffix" "tls") }}
spec:
  secretName: {{ $name }}-tls
  dnsNames: {{ include "kv.serverNames" . }}
  ipAddresses: [127.0.0.1]
  usages: [digital signature, server auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- include "kv.certManagerHead" (dict "root" . "kind" "Certificate" "suffix" "client") }}
spec:
  secretName: {{ $name }}-client
  commonName: root
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- end }}
