# docs/guides/kubernetes.md is the manual of this chart.

# Number of members, from 1 to 15. Change it with `helm upgrade`, not with `kubectl scale`.
replicas: 3

image:
  # Required: the place to which you pushed the image of the project's Dockerfile.
  repository: ""
  # By default, the version of the chart's program.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

key:
  # Secret with the cluster's key in the entry `key`. Without it, the chart generates one.
  existingSecret: ""

tls:
  # Source of the certificates of the client port: generated, existing, certManager, or none.
  mode: generated
  # Lets in only clients with a certificate of the authority in `ca.crt`.
  clientAuth: true
  # For `existing`: secret with the entries tls.crt, tls.key and ca.crt.
  existingSecret: ""
  # For `certManager`: name and kind of the issuer. Without it, the cluster gets an authority of its own.
  issuerRef: {}
  # Further DNS names of the servers' certificate, such as that of a load balancer.
  extraNames: []

# Further settings of `kv-server run`, as in `history_size: 256MiB`.
settings: {}

# Limits below prefixes, as in `app/: {keys: 100000, bytes: 500MiB}`. The prefix "" is the whole store.
quotas: {}

# Further variables of all containers, as in a pod's `env`.
extraEnv: []

# Kubernetes does not allow changing these after the installation.
storage:
  size: 10Gi
  # By default, the default class of the Kubernetes cluster.
  className: ""

# A node adapts its limits to the memory limit, which must be at least 256Mi.
resources:
  requests:
    cpu: 100m
    memory: 1Gi
  limits:
    memory: 1Gi

# `preferred` or `required`. With `required`, a pod waits until there is such a place for it.
spread:
  # One member on each node.
  nodes: preferred
  # Equally many members in each zone.
  zones: preferred

# Pause between two pods of a rolling update. DNS may return the old address of a pod for 30 s.
minReadySeconds: 30

# Lets a drain of nodes stop only one member at a time.
disruptionBudget: true

service:
  type: ClusterIP
  annotations: {}

# Lets only the pods of this release reach the members' UDP port.
networkPolicy:
  enabled: false
  # Who may reach the ports of clients and of metrics, as in a policy's `from`. By default, everyone.
  clientsFrom: []
  metricsFrom: []

# Continuous backups. Set `to` or `claim`, and `keySecret`. Their schedule and retention are `settings`.
backup:
  # Bucket, as in s3://BUCKET/PREFIX?region=eu-west-1 or s3://BUCKET/PREFIX?endpoint=https://HOST:PORT.
  to: ""
  # Instead of a bucket: your claim of a volume that all members can write to (ReadWriteMany).
  claim: ""
  # Secret with the backups' own key in the entry `key`. Keep a copy of it outside of Kubernetes.
  keySecret: ""
  # Secret with an AWS credentials file in the entry `credentials`.
  credentialsSecret: ""
  # Secret with the authority of the store's certificate in the entry `ca.crt`, if that is not a public one.
  caSecret: ""

# These need the Prometheus operator.
monitoring:
  serviceMonitor: false
  rules: false
  interval: 30s
  # Labels by which your Prometheus selects both.
  labels: {}

# The job that tells the cluster its size before an upgrade or a rollback.
resize:
  enabled: true
  timeoutSeconds: 120

# Only for `helm template --show-only templates/restore.yaml`.
restore:
  enabled: false
  # Without one of the next two values, a snapshot is read from standard input.
  # Point of the continuous backups: a time, a revision, or `latest`.
  until: ""
  # Id of the cluster whose backups `until` means, or its beginning. Required if the target has several.
  cluster: ""
  # Claim with the data of a surviving member.
  fromClaim: ""
  # Accepts a file of etcd without a checksum, such as a copy of member/snap/db.
  skipHashCheck: false

# Prefix of all names. By default, the name of the release.
fullnameOverride: ""
clusterDomain: cluster.local
# Listens on IPv6 as well. Needed where pods have no IPv4 address.
ipv6: false

# For the members, and for the pods that resize and restore.
podAnnotations: {}
podLabels: {}

nodeSelector: {}
nodeAffinity: {}
tolerations: []
priorityClassName: ""
# Your service account, such as one with a cloud role that may use the bucket.
serviceAccountName: ""

# OpenShift assigns the three ids itself: set them to null there.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
