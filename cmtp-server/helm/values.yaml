# See docs/guides/kubernetes.md.

# "single" runs one pod. "cluster" runs three that replicate one node. "fleet" runs any number of independent
# nodes under one identity: see docs/guides/scaling.md.
mode: single

# Runs the pods without a node, for commands that need it stopped, such as `cmtpd restore`.
maintenance: false

image:
  # Your build of the Containerfile, without a tag. Required.
  repository: ""
  # Default: the chart's appVersion. To pin a digest, write 0.1.0@sha256:….
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The text of the node's configuration file. The chart sets listen, data and http.listen.
# Anyone who can list the pods can read it, so put passwords and keys in `secrets`.
config: ""

# Policy files by name, such as orders.cedar. Required for a cluster. Default: the policies are on the volume.
# Unless there is a default.cedar, the chart adds one that permits the operator's commands and granted tokens.
policies: {}

# Names of existing Secrets. Each is mounted at /run/secrets/NAME.
secrets: []

# Name of an existing Secret whose key `secret` is the join secret. Required for a cluster.
joinSecret: ""

fleet:
  # The number of pods. Set it to null if an autoscaler or `kubectl scale` chooses it.
  replicas: 3
  # Name of an existing Secret whose key `fleet.key` is the fleet's key. Only the maintenance job mounts it. Required.
  keySecret: ""
  # The job's own envSecret and serviceAccountName, for wider rights in S3. Default: those of the nodes.
  envSecret: ""
  serviceAccountName: ""

# Name of an existing Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
envSecret: ""
# Name of an existing ServiceAccount, for a cloud's workload identity.
serviceAccountName: ""

# Further options of `cmtpd serve`, such as --access-log.
extraArgs: []
# Further environment variables, as in a container's `env`.
extraEnv: []

# The volume of each pod. An upgrade can't change these. To grow a volume, edit its claim.
storage:
  size: 20Gi
  # Default: the cluster's default class.
  className: ""

# There is no CPU limit, because throttling delays calls and a cluster's heartbeats.
# Keep the memory limit above the request. Unlocking an exported root key takes up to 1 GiB of it.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

# Two Services, because many load balancers can't mix TCP and UDP.
service:
  # For the HTTPS listener of a single node or a fleet.
  https:
    type: ClusterIP
    annotations: {}
  # For callers who sign, except in a fleet. Anyone who reaches it can open a session, unless `session.open` is false.
  quic:
    type: ClusterIP
    annotations: {}

podAnnotations: {}
nodeSelector: {}
tolerations: []
