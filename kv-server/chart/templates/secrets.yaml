{{- /*
Generated secrets are hooks, and are rendered only if they are missing. So they do not belong to a revision of the
release: no upgrade replaces them, no rollback brings back a retired key, and they outlive the release like its volumes.
*/ -}}

{{- define "kv.secret" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "kv.name" .root }}-{{ .suffix }}
  namespace: {{ quote .root.Release.Namespace }}
  labels: {{- include "kv.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    # Before the job that resizes, which needs the key.
    helm.sh/hook-weight: "-1"
    {{- with .issuedFor }}
    kv/issued-for: {{ quote . }}
    {{- end }}
type: {{ hasKey .entries "tls.crt" | ternary "kubernetes.io/tls" "Opaque" }}
data:
  {{- range $entry, $text := .entries }}
  {{ $entry }}: {{ b64enc $text }}
  {{- end }}
{{- end }}

{{- $name := include "kv.name" . }}
{{- $namespace := .Release.Namespace }}

{{- if not (or .Values.key.existingSecret (lookup "v1" "Secret" $namespace (include "kv.keySecret" .))) }}
  {{- /* The format of `kv-server keygen`. Helm has no other way to write random bytes as hex digits. */}}
  {{- $key := printf "rpc-core shared key 1\n%s\n" (randBytes 32 | sha256sum) }}
  {{- include "kv.secret" (dict "root" . "suffix" "key" "entries" (dict "key" $key)) }}
{{- end }}

{{- if eq .Values.tls.mode "generated" }}
  {{- $days := 3650 }}
  {{- $ca := dict }}
  {{- with lookup "v1" "Secret" $namespace (printf "%s-ca" $name) }}
    {{- $ca = buildCustomCert (index .data "tls.crt") (index .data "tls.key") }}
  {{- else }}
    {{- $ca = genCAWithKey (printf "%s-ca" $name) $days (genPrivateKey "ecdsa") }}
    {{- include "kv.secret" (dict "root" . "suffix" "ca" "entries" (dict "tls.crt" $ca.Cert "tls.key" $ca.Key)) }}
  {{- end }}

  {{- /* The common name of a client is its user, if the cluster has users. */}}
  {{- $server := dict "cn" (printf "%s-server" $name) "ips" (list "127.0.0.1") "names" (include "kv.serverNames" . | fromJsonArray) }}
  {{- $client := dict "cn" "root" "ips" list "names" list }}
  {{- range $suffix, $subject := dict "tls" $server "client" $client }}
    {{- /* A certificate is issued again if its names or its authority have changed. */}}
    {{- $issuedFor := list $subject $ca.Cert | toJson | sha256sum }}
    {{- $present := lookup "v1" "Secret" $namespace (printf "%s-%s" $name $suffix) }}
    {{- if ne $issuedFor (dig "metadata" "annotations" "kv/issued-for" "" $present) }}
      {{- $signed := genSignedCertWithKey $subject.cn $subject.ips $subject.names $days $ca (genPrivateKey "ecdsa") }}
      {{- $entries := dict "tls.crt" $signed.Cert "tls.key" $signed.Key "ca.crt" $ca.Cert }}
      {{- include "kv.secret" (dict "root" $ "suffix" $suffix "entries" $entries "issuedFor" $issuedFor) }}
    {{- end }}
  {{- end }}
{{- end }}
