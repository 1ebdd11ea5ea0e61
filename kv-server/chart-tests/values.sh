#!/usr/bin/env bash
# Lints the chart with each kind of values, and checks its refusals. Needs helm, and no cluster.
set -euo pipefail
chart=$(dirname "$0")/../chart
export KUBECONFIG=/dev/null

accepts() { # values, text in the manifests
  local output
  output=$(helm lint --strict "$chart" --set "image.repository=kv,$1" 2>&1) || { echo "$output"; exit 1; }
  output=$(helm template kv "$chart" --set "image.repository=kv,$1")
  grep -qF -- "$2" <<<"$output" || { echo "FAILED: $1 does not render '$2'"; exit 1; }
}
refuses() { # values, text in the refusal
  local output
  if output=$(helm template kv "$chart" --set "image.repository=kv,$1" 2>&1) || ! grep -qF -- "$2" <<<"$output"; then
    echo "FAILED: $1 is not refused with '$2': $(head -n 5 <<<"$output")"
    exit 1
  fi
}

accepts replicas=15 'replicas: 15'
accepts tls.mode=certManager 'selfSigned: {}'
accepts tls.mode=certManager,tls.issuerRef.name=ours 'issuerRef: {"name":"ours"}'
accepts tls.mode=none,tls.clientAuth=false KV_HTTP_INSECURE
accepts monitoring.serviceMonitor=true,monitoring.labels.release=stack 'release: stack'
accepts monitoring.serviceMonitor=true,monitoring.rules=true 'up{job="kv-etcd/default/kv"}'
accepts spread.nodes=required,spread.zones=required DoNotSchedule
accepts restore.enabled=true,restore.fromClaim=data-old-1 '[recover, /survivor,'
accepts ipv6=true,settings.max_request_bytes=2000000 '"2000000"'
bucket=backup.to=s3://bucket/kv,backup.keySecret=backups
accepts $bucket,backup.credentialsSecret=s3,settings.backup_every=5s 'value: "/backup-credentials/credentials"'
accepts $bucket,serviceAccountName=role,backup.caSecret=ca,restore.enabled=true,restore.until=6221841362700 --until=6221841362700
accepts backup.claim=shared,backup.keySecret=backups 'claimName: "shared"'
# As after `helm upgrade --reuse-values` of a release that is older than these values.
accepts backup=null,serviceAccountName=null,restore.until=null 'kind: StatefulSet'

refuses image.repository= 'image.repository is required'
refuses image.repository=host:5000/kv:1 'must not have a tag'
refuses replicas=0 replicas
refuses replicas=16 replicas
refuses replicaCount=5 replicaCount
refuses storage.size=10 size
refuses fullnameOverride=my.store 'must begin with a letter'
refuses tls.mode=existing 'needs tls.existingSecret'
refuses tls.existingSecret=mine 'needs tls.mode=existing'
refuses tls.mode=none 'set tls.clientAuth=false'
refuses monitoring.rules=true 'needs monitoring.serviceMonitor'
refuses backup.to=/backups 'for a folder, set backup.claim'
refuses backup.to=s3://bucket 'need backup.keySecret'
refuses backup.claim=shared,backup.keySecret=kv-key "the cluster's key"
refuses $bucket 'needs backup.credentialsSecret'
refuses restore.until=latest 'restore.until needs backup.to'
refuses settings.backup_keep=7d 'settings.backup_keep needs backup.to'
refuses settings.members=x 'settings.members cannot be set'
refuses settings.histroy_size=1GiB 'settings.histroy_size is not a setting'
for setting in $(sed -n 's/^| `\([a-z0-9_]*\)` |.*/\1/p' "$chart/../CONFIG.md"); do
  grep -qF "\"$setting\"" "$chart/templates/_checks.tpl" || { echo "FAILED: _checks.tpl lacks the setting $setting"; exit 1; }
done

# A link would make helm print a warning with each command, and would break a copy of the chart's folder.
cmp "$chart/../monitoring/alerts.yml" "$chart/files/alerts.yml" ||
  { echo 'FAILED: copy kv-server/monitoring/alerts.yml to kv-server/chart/files'; exit 1; }

# Tools without `lookup` render the chart again and again. With secrets of their own, nothing may differ.
own=(template kv "$chart" --set 'image.repository=kv,key.existingSecret=mine,tls.mode=certManager')
diff <(helm "${own[@]}") <(helm "${own[@]}")
echo 'the chart accepts good values and refuses bad ones'
