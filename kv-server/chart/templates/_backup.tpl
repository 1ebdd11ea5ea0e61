{{/*
The server's settings for the place of the backups, as JSON; empty without backups. `helm upgrade --reuse-values` of a
release that is older than `backup` leaves that value out, so no template may rely on it.
*/}}
{{- define "kv.backupSettings" -}}
{{- $backup := .Values.backup | default dict -}}
{{- $settings := dict -}}
{{- if or $backup.to $backup.claim -}}
  {{- $settings = dict "backup_to" ($backup.to | default "/backups") "backup_key_file" "/backup-key/key" -}}
{{- end -}}
{{- if $backup.credentialsSecret -}}
  {{- $_ := set $settings "backup_credentials_file" "/backup-credentials/credentials" -}}
{{- end -}}
{{ toJson $settings }}
{{- end }}

{{/* The secrets of the backups, as JSON: the name of each volume, with its secret and the entry to mount. */}}
{{- define "kv.backupSecrets" -}}
{{- $backup := .Values.backup | default dict -}}
{{- $volumes := dict -}}
{{- range $kind, $entry := dict "key" "key" "credentials" "credentials" "ca" "ca.crt" -}}
  {{- with get $backup (printf "%sSecret" $kind) -}}
    {{- $_ := set $volumes (printf "backup-%s" $kind) (dict "secret" . "entry" $entry) -}}
  {{- end -}}
{{- end -}}
{{ toJson $volumes }}
{{- end }}

{{- define "kv.backupMounts" -}}
{{- range $volume, $_ := include "kv.backupSecrets" . | fromJson }}
- {name: {{ $volume }}, mountPath: /{{ $volume }}, readOnly: true}
{{- end }}
{{- if (.Values.backup).claim }}
- {name: backups, mountPath: /backups}
{{- end }}
{{- end }}

{{- define "kv.backupVolumes" -}}
{{- range $volume, $source := include "kv.backupSecrets" . | fromJson }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $source.secret }}
    defaultMode: 288
    items:
      - {key: {{ $source.entry }}, path: {{ $source.entry }}}
{{- end }}
{{- with (.Values.backup).claim }}
- name: backups
  persistentVolumeClaim: {claimName: {{ quote . }}}
{{- end }}
{{- end }}
