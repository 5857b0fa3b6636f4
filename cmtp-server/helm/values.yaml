# See docs/guides/kubernetes.md.

# "single" runs one pod. "cluster" runs three that replicate one node.
mode: single

image:
  # Your build of the Containerfile. Required.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The text of the node's configuration file. The chart sets listen, data and http.listen.
# It is stored in a ConfigMap, so put passwords and keys in `secrets`.
config: ""

# Policy files by name, such as orders.cedar. Default: the policies are on the volume.
policies: {}

# Names of existing Secrets. Each is mounted at /run/secrets/NAME.
secrets: []

# Name of an existing Secret whose key `secret` is the join secret. Required for a cluster.
joinSecret: ""

# Further options of `cmtpd serve`, such as --access-log.
extraArgs: []
# Further environment variables, as in a container's `env`.
extraEnv: []

# The volume of each pod. Kubernetes does not let an upgrade change these.
storage:
  size: 20Gi
  # Default: the cluster's default class.
  className: ""

# There is no CPU limit, because throttling delays calls and a cluster's heartbeats.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

service:
  type: ClusterIP
  annotations: {}

podAnnotations: {}
nodeSelector: {}
tolerations: []
