# docs/kubernetes.md has the procedures. A change reaches running pods only through roll.sh.

# Build it from the Dockerfile, and push it to your registry. Give each version a tag of its own.
image: respraft
# Names of the Secrets for that registry.
imagePullSecrets: []

# Pods in each Raft group, at least 3. Remove the members of the last pods before you lower it.
nodes: 3
# Raft groups of a sharded cluster. 0: no sharding. An installation cannot change from or to 0.
groups: 0

# cluster.feature_level_max: keeps an upgraded cluster at this level until `respraft member confirm-upgrade`. 0: no limit.
featureLevelMax: 0
# Empty: /readyz, or /servez with groups.
readinessPath: ""

# The volume of each pod: three times its data (docs/production.md#sizing). Kubernetes refuses to change these values later.
storage:
  size: 20Gi
  # Empty: the default StorageClass.
  className: ""

# node.memory_bytes follows the memory limit. Request as much as the limit if your hosts have room: a host that is
# short of memory first evicts pods that use more than they have requested.
resources:
  requests: {cpu: "1", memory: 512Mi}
  limits: {memory: 2Gi}

# An existing Secret with the keys client_password and cluster_secret.
secret: respraft

tls:
  # An existing Secret with the keys tls.crt, tls.key and ca.crt.
  secret: ""
  # "off", "optional" or "required". A running cluster must pass through "optional".
  client: "off"
  # Between pods. Empty: as `client`.
  peer: ""
  # Clients need a certificate that ca.crt has signed.
  verifyClients: false

# Each pod makes backups if `url` or `claim` is set. Give each installation its own prefix or volume.
backup:
  # s3://bucket/prefix
  url: ""
  # An existing Secret whose keys become variables, such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION.
  secret: ""
  # An existing Secret with the key ca.crt: the CA of the bucket's server, if that is a private one.
  caSecret: ""
  # In place of `url`: an existing PersistentVolumeClaim with ReadWriteMany. It is mounted at /backups.
  claim: ""
  intervalSeconds: 86400
  keep: 7
  # Also copy the log, for a point-in-time restore.
  archive: false
  # When a CronJob runs `respraft verify` on the backups, such as "30 4 * * *". Empty: never.
  verifySchedule: ""

# A pod without a node, for `respraft backups`, `find`, `verify`, and to copy keys back.
tools:
  enabled: false
  # Its scratch volume at /tmp: three times the data of all groups. Empty: storage.size. The CronJob gets the same.
  size: ""
  # Empty: those of a node. The CronJob gets the same.
  resources: {}

# restore.sh carries these values out. While `from` is set, a pod that starts runs no node.
restore:
  # Where the backups are: s3://bucket/prefix, or /backups/ for backup.claim. Or a single backup there.
  from: ""
  # A time with its zone, such as "2026-05-01T14:30:05.271Z". Without `until` and `before`: the newest point.
  until: ""
  # The column `before` of `respraft find`, in quotes.
  before: ""
  # One that `respraft backups` lists, in quotes. Of a sharded cluster: that of any group.
  history: ""
  # Only these StatefulSets, such as [2] for respraft-g2. The others keep serving. Empty: all.
  groups: []

# An existing ServiceAccount, for example one with a role for the bucket.
serviceAccount: ""

# Keep the pods of a group apart: "off", "preferred" or "required".
spread:
  # One pod on each host.
  hosts: required
  # Equally many in each zone. The quorum survives the loss of a zone only if there are three zones.
  zones: "off"
nodeSelector: {}
tolerations: []

monitoring:
  # The annotations prometheus.io/scrape and prometheus.io/port.
  annotations: true
  # A PodMonitor for the Prometheus Operator, and the labels by which your Prometheus selects it.
  podMonitor: false
  podMonitorLabels: {}

# More variables, for any setting of docs/settings.md. Example: {RESPRAFT_CLIENT_MAX_CLIENTS: "5000"}
env: {}
