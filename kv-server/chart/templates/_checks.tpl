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

{{- $own := list "id" "name" "members" "size" "join" "listen" "data" "key_file" "replace_lost" "config" "endpoints"
  "http" "http_advertise" "http_metrics" "http_tls_cert" "http_tls_key" "http_client_ca" "http_insecure" -}}
{{/* The server ignores a variable that it does not know, so a misspelt setting would have no effect. */}}
{{- $others := list "peer_advertise" "lease_reads" "round_trip" "enable_faults" "insecure" "members_only" "memory"
  "history_size" "history_age" "format_level_max" "http_token_file" "http_progress_interval" "max_txn_ops"
  "max_request_bytes" "audit_file" "log" -}}
{{- range $setting, $_ := .Values.settings -}}
  {{- if has $setting $own -}}
    {{- fail (printf "settings.%s cannot be set, because the chart manages it" $setting) -}}
  {{- else if not (has $setting $others) -}}
    {{- fail (printf "settings.%s is not a setting of kv-server: see docs/CONFIG.md" $setting) -}}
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
