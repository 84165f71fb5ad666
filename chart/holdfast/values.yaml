# 3 or 5. Change it with `helm upgrade`, while all members are ready.
members: 3

image:
  # Where you have published the image. There is no public one.
  repository: registry.example/holdfast
  # The default is the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The volume of each member. Kubernetes refuses later changes. An empty class is the default one.
storage: { size: 10Gi, class: "" }

tls:
  # Clients and members need certificates. This cannot be changed later.
  enabled: true
  # Your own Secrets, each with ca.crt, tls.crt and tls.key: name all of `server`, `peer` and `client`. Otherwise the
  # chart creates certificates for ten years.
  secrets: {}

backup:
  enabled: true
  every: 1h
  keep: 24
  # With an interval such as 10s, all changes are saved too. See docs/operate/continuous-backup.md.
  changesEvery: ""
  # With changesEvery: s3://BUCKET/PREFIX instead of the volume, and a Secret whose entries are the AWS_* variables.
  s3: { url: "", secret: "" }
  # With changesEvery: a Secret whose entry `key` encrypts the archive.
  encryptionSecret: ""
  storage: { size: 50Gi, class: "" }
  resources: {}

# The name of a backup. While it is set, no member runs, and a Job restores the backup. See docs/operate/kubernetes.md.
# With backup.changesEvery, it may also be `latest`, a time such as 2026-12-24T18:00:00Z, or a revision as in rev-4711.
restore: ""
# The generation to restore, if the archive has several.
restoreGeneration: 0

# A PodMonitor and a PrometheusRule, which need the Prometheus Operator. `labels` are those by which it selects them.
monitoring: { enabled: false, labels: {} }

# Further flags of the server. Add --auto-free-space if a full store should lose history instead of refusing writes.
flags: [--auto-compaction-retention=1h]

# The lines of --quotas-file, such as "/registry/*/ 25%". See docs/operate/quotas.md.
quotas: []

# How long a member may take to read its data, or to join.
startTimeoutSeconds: 3600

# false lets members share a node, for a trial. The loss of that node can then stop the cluster.
oneMemberPerNode: true

# A member keeps its data in memory, and refuses what would exceed `limits.memory`. See docs/operate/memory.md.
resources:
  requests: { cpu: 250m, memory: 512Mi }

podSecurityContext:
  runAsNonRoot: true
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

clusterDomain: cluster.local
nodeSelector: {}
podAnnotations: {}
priorityClassName: ""
tolerations: []
