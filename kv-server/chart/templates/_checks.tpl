{{/* Refuses the values that values.schema.json cannot judge, or not with a clear sentence. */}}
{{- define "kv.check" -}}
{{- $name := include "kv.name" . -}}
{{- $tls := .Values.tls -}}

{{- if not .Values.image.repository -}}
  {{- fail "image.repository is required: build the project's Dockerfile, and push the image to your registry" -}}
{{- end -}}
{{- if regexMatch "[:@][^/]*$" .Values.image.repository -}}
  {{- fail "image.repository must not have a tag or a digest: put these into image.tag" -}}
{{- end -}}

{{/* Kubernetes appends up to 11 characters to the name, in a label of at most 63. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) -}}
  {{- fail (printf "the name %q must begin with a letter and have at most 52 lowercase letters, digits and dashes: choose another release name, or set fullnameOverride" $name) -}}
{{- end -}}

{{- if and (eq $tls.mode "existing") (not $tls.existingSecret) -}}
  {{- fail "tls.mode=existing needs tls.existingSecret" -}}
{{- end -}}
{{- if and (ne $tls.mode "existing") $tls.existingSecret -}}
  {{- fail "tls.existingSecret needs tls.mode=existing" -}}
{{- end -}}
{{- if and $tls.issuerRef (not (and (eq $tls.mode "certManager") $tls.issuerRef.name)) -}}
  {{- fail "tls.issuerRef needs a name, and tls.mode=certManager" -}}
{{- end -}}
{{- if and (eq $tls.mode "none") $tls.clientAuth -}}
  {{- fail "tls.mode=none lets every pod read and write all keys: set tls.clientAuth=false as well if you want that" -}}
{{- end -}}

{{- $backup := .Values.backup | default dict -}}
{{- $hasBackups := or $backup.to $backup.claim -}}
{{- if and $backup.to $backup.claim -}}
  {{- fail "backup.to cannot be combined with backup.claim" -}}
{{- end -}}
{{- if and $backup.to (not (regexMatch "^s3://[A-Za-z0-9][-A-Za-z0-9._]*([/?]|$)" $backup.to)) -}}
  {{- fail "backup.to must have the form s3://BUCKET/PREFIX; for a directory, set backup.claim" -}}
{{- end -}}
{{/* A generated key would exist only in Kubernetes, and be lost together with the cluster. */}}
{{- if and $hasBackups (not $backup.keySecret) -}}
  {{- fail "backups need backup.keySecret: make a key with `kv-server keygen`, and keep a copy outside of Kubernetes" -}}
{{- end -}}
{{- if eq ($backup.keySecret | default "") (include "kv.keySecret" .) -}}
  {{- fail "backup.keySecret must not be the secret with the cluster's key" -}}
{{- end -}}
{{- if and $backup.keySecret (not $hasBackups) -}}
  {{- fail "backup.keySecret needs backup.to or backup.claim" -}}
{{- end -}}
{{- if and (or $backup.credentialsSecret $backup.caSecret) (not $backup.to) -}}
  {{- fail "backup.credentialsSecret and backup.caSecret need backup.to" -}}
{{- end -}}
{{- if and $backup.to (not (or $backup.credentialsSecret .Values.serviceAccountName (contains "credentials=instance" $backup.to))) -}}
  {{- fail "backup.to needs backup.credentialsSecret, or a serviceAccountName with a cloud role" -}}
{{- end -}}
{{- if and .Values.restore.until (not $hasBackups) -}}
  {{- fail "restore.until needs backup.to or backup.claim" -}}
{{- end -}}
{{- if and .Values.restore.cluster (not .Values.restore.until) -}}
  {{- fail "restore.cluster needs restore.until" -}}
{{- end -}}
{{- if and .Values.restore.until .Values.restore.fromClaim -}}
  {{- fail "restore.until cannot be combined with restore.fromClaim" -}}
{{- end -}}

{{- $own := list "id" "name" "members" "size" "join" "listen" "data" "evidence_dir" "key_file" "replace_lost" "config" "endpoints"
  "http" "http_advertise" "http_metrics" "http_tls_cert" "http_tls_key" "http_client_ca" "http_insecure" "http_split_horizon"
  "backup_to" "backup_key_file" "backup_credentials_file" "allow_etcd_rollback" -}}
{{/* The server ignores a variable that it does not know, so a misspelt setting would have no effect. */}}
{{- $others := list "peer_advertise" "lease_reads" "round_trip" "no_udp_batching" "enable_faults" "insecure" "members_only" "memory" "threads"
  "cluster_token" "history_size" "history_age" "slow_request" "scrub_interval" "format_level_max" "http_token_file" "http_progress_interval" "max_txn_ops"
  "max_request_bytes" "audit_file" "log" "log_format" "strict_auth" "backup_every" "backup_full_every" "backup_keep" -}}
{{- range $setting, $_ := .Values.settings -}}
  {{- if has $setting $own -}}
    {{- fail (printf "settings.%s cannot be set, because the chart manages it" $setting) -}}
  {{- else if eq $setting "quota_file" -}}
    {{- fail "settings.quota_file cannot be set: put the limits into the value `quotas`" -}}
  {{- else if not (has $setting $others) -}}
    {{- fail (printf "settings.%s is not a setting of kv-server: see docs/reference/settings.md" $setting) -}}
  {{- else if and (hasPrefix "backup_" $setting) (not $hasBackups) -}}
    {{- fail (printf "settings.%s needs backup.to or backup.claim" $setting) -}}
  {{- end -}}
{{- end -}}
{{- range .Values.extraEnv -}}
  {{- if hasPrefix "KV_" .name -}}
    {{- fail (printf "extraEnv cannot have %s: put the settings of kv-server into `settings`" .name) -}}
  {{- end -}}
{{- end -}}
{{- range $label, $_ := .Values.podLabels -}}
  {{- if hasKey (include "kv.selector" $ | fromYaml) $label -}}
    {{- fail (printf "podLabels cannot have %s, because the chart selects its pods by it" $label) -}}
  {{- end -}}
{{- end -}}

{{/* Kubernetes would refuse these changes too, but only after the hook has resized the cluster. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $claim := (first .spec.volumeClaimTemplates).spec -}}
  {{- if ne ($claim.storageClassName | default "") $.Values.storage.className -}}
    {{- fail "storage.className cannot be changed while the StatefulSet exists" -}}
  {{- end -}}
  {{- $size := dig "annotations" "kv/storage-size" $.Values.storage.size .metadata -}}
  {{- if ne $size $.Values.storage.size -}}
    {{- fail (printf "storage.size must stay %s while the StatefulSet exists: enlarge the claims instead" $size) -}}
  {{- end -}}
{{- end -}}
{{- end }}
