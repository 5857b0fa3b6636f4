# See docs/operations/kubernetes.md.

# "single" runs one pod. "cluster" runs three that replicate one node. "fleet" runs any number of independent
# nodes under one identity: see docs/operations/scaling.md.
mode: single

# The name of a pod that starts without a node, or true for all pods. Commands such as `cmtpd restore` need that.
maintenance: false

image:
  # Your build of the Containerfile, without a tag. Required.
  repository: ""
  # Default: the chart's appVersion. To pin a digest, write 0.2.0@sha256:….
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The text of the node's configuration file. The chart sets listen, data and http.listen.
# Anyone who can list the pods can read it, so put passwords and keys in `secrets`.
config: ""

# Policy files by name, such as orders.cedar. Required for a cluster. Default: the policies are on the volume.
# Unless there is a default.cedar, the chart adds one that permits the operator's commands and granted tokens.
policies: {}

# Whether callers who sign can reach the nodes through the gateway, as web pages and callers without UDP must.
# Anyone who reaches the gateway can then open a session, unless `session.open` is false. See docs/quic/tunnel.md.
tunnel: false

# Names of existing Secrets. Every pod mounts each at /run/secrets/NAME.
secrets: []

# Name of an existing Secret whose key `secret` is the join secret. Required for a cluster.
joinSecret: ""

fleet:
  # The number of pods. With null or `autoscaling`, an upgrade keeps the current number.
  replicas: 3
  # Name of an existing Secret whose key `fleet.key` is the fleet's key. Only the maintenance job mounts it. Required.
  keySecret: ""
  # The job's own envSecret and serviceAccountName, for wider rights in S3. Default: those of the nodes.
  envSecret: ""
  serviceAccountName: ""
  # The job retires a node that has been stopped for this long, such as 12h, or never. Default: 35d.
  retireAfter: ""
  # Whether callers who sign can reach the nodes over UDP, through service.quic.
  udp: false

# Name of an existing Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
# After you change the Secret, run `kubectl rollout restart` on the StatefulSet.
envSecret: ""
# Name of an existing ServiceAccount, for a cloud's workload identity.
serviceAccountName: ""

# Further options of `cmtpd serve`, such as --access-log and --log=json.
extraArgs: []

# The volume of each pod. An upgrade can't change these. To grow a volume, edit its claim.
# Any volume fills up in time, unless `config` sets both age and log-age in [retention]. After log-age, a node can
# no longer prove that a call is in its log. See docs/operations/erasure.md.
storage:
  size: 20Gi
  # Default: the cluster's default class.
  className: ""
  labels: {}
  annotations: {}

# There is no CPU limit, because throttling delays calls and a cluster's heartbeats.
# Keep the memory limit above the request. Unlocking an exported root key takes up to 1 GiB of it.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

# For the nodes. The default spreads a cluster or a fleet over machines and zones.
topologySpreadConstraints: []
# For the nodes, if a platform requires them. A restart fixes no 503, so probe the port `metrics` with tcpSocket.
# That port opens late after an index rebuild, which takes about a minute for each million entries.
# A single node with an archive also keeps it closed while the storage is down.
livenessProbe: {}
startupProbe: {}

# Two Services, because many load balancers can't mix TCP and UDP. Each also takes `port` and `nodePort`.
service:
  # For the gateway of a single node or a fleet.
  https:
    type: ClusterIP
    labels: {}
    annotations: {}
    # Further fields, such as loadBalancerClass, loadBalancerSourceRanges or externalTrafficPolicy.
    spec: {}
  # For callers who sign. Anyone who reaches it can open a session, unless `session.open` is false.
  # A fleet has it only with fleet.udp.
  quic:
    type: ClusterIP
    labels: {}
    annotations: {}
    spec: {}

# For the gateway of a single node or a fleet.
ingress:
  enabled: false
  className: ""
  labels: {}
  annotations: {}
  # Default: the `public` names of the routes.
  hosts: []
  # As in an Ingress, such as [{hosts: [api.example.com], secretName: api-tls}].
  tls: []

# For the Prometheus Operator. It scrapes every node as the job "cmtpd", which the alerts expect.
serviceMonitor:
  enabled: false
  labels: {}
  annotations: {}
  interval: ""
  scrapeTimeout: ""
  relabelings: []
  metricRelabelings: []

# Limits who can connect to the nodes. A cluster's members and a fleet's job always can.
networkPolicy:
  enabled: false
  # The peers that may call, as in a rule's `from`. Default: everyone.
  callers: []
  # The peers that may read the metrics, the transparency log and the signing keys on port 9433. Default: none.
  monitors: []

# A HorizontalPodAutoscaler for a fleet.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  # Default: 80% of the requested CPU.
  metrics: []
  behavior: {}

# Further objects, such as a ServiceAccount or an HTTPRoute. Each is a template, as YAML or as a string.
extraObjects: []

# For every object. The pods get the labels too.
commonLabels: {}
commonAnnotations: {}

# The values below apply to every pod: the nodes, a fleet's job, and the hook that checks an upgrade.
podLabels: {}
podAnnotations: {}
# Any user works. On OpenShift, set runAsUser, runAsGroup and fsGroup to null, so that it chooses them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 100
  runAsGroup: 101
  fsGroup: 101
  # Otherwise each start makes the keys readable by the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
automountServiceAccountToken: false
nodeSelector: {}
tolerations: []
# The job and the hook get only nodeAffinity, because an anti-affinity to the nodes could leave them no machine.
affinity: {}
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
dnsPolicy: ""
dnsConfig: {}
hostAliases: []
# For spans, add {name: OTEL_EXPORTER_OTLP_ENDPOINT, value: "http://collector:4318"}.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# For a sidecar, set restartPolicy: Always.
initContainers: []

# Values for only the job, or only the hook. podLabels and podAnnotations add to those above. These replace them:
# resources, nodeSelector, tolerations, affinity, priorityClassName, extraEnv, extraVolumes, extraVolumeMounts and
# initContainers. By default, both request 100m of CPU and 128Mi of memory, and have the nodes' limits.
job: {}
# The hook also takes a serviceAccountName. That account must exist before the upgrade.
hook: {}
