{{/* Name of the StatefulSet and of the clients' service, and prefix of all other names. */}}
{{- define "kv.name" -}}
{{- if .Values.fullnameOverride -}}
{{ .Values.fullnameOverride }}
{{- else if .Chart.IsRoot -}}
{{ .Release.Name }}
{{- else -}}
{{/* The parent chart probably uses the name of the release itself. */ -}}
{{ .Release.Name }}-{{ .Chart.Name }}
{{- end -}}
{{- end }}

{{/* Domain in which each pod has its name. */}}
{{- define "kv.domain" -}}
{{ include "kv.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The setting `members`. The server puts the number of a pod in the place of the braces. */}}
{{- define "kv.members" -}}
{{ include "kv.name" . }}-{}.{{ include "kv.domain" . }}:7301
{{- end }}

{{- define "kv.scheme" -}}
{{ eq .Values.tls.mode "none" | ternary "http" "https" }}
{{- end }}

{{- define "kv.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "kv.keySecret" -}}
{{ .Values.key.existingSecret | default (printf "%s-key" (include "kv.name" .)) }}
{{- end }}

{{- define "kv.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "kv.name" .)) }}
{{- end }}

{{/* DNS names of the servers' certificate, as JSON. The wildcards cover pods that are added later. */}}
{{- define "kv.serverNames" -}}
{{- $name := include "kv.name" . -}}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace -}}
{{- $names := list
  $name (printf "%s.%s" $name .Release.Namespace) $service (printf "%s.%s" $service .Values.clusterDomain)
  (printf "*.%s-members.%s.svc" $name .Release.Namespace) (printf "*.%s" (include "kv.domain" .))
  "localhost" -}}
{{ concat $names (.Values.tls.extraNames | default list) | toJson }}
{{- end }}

{{/* Labels of all objects. */}}
{{- define "kv.labels" -}}
app.kubernetes.io/name: kv
app.kubernetes.io/instance: {{ include "kv.name" . | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Labels that select the members, but not the pods that resize or restore. */}}
{{- define "kv.selector" -}}
app.kubernetes.io/name: kv
app.kubernetes.io/instance: {{ include "kv.name" . | quote }}
app.kubernetes.io/component: member
{{- end }}

{{/* The label `job` of the metrics. */}}
{{- define "kv.job" -}}
kv-etcd/{{ .Release.Namespace }}/{{ include "kv.name" . }}
{{- end }}
