# The defaults of the chart's first release.
mode: single
maintenance: false
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
config: ""
policies: {}
secrets: []
joinSecret: ""
fleet:
  replicas: 3
  keySecret: ""
  envSecret: ""
  serviceAccountName: ""
envSecret: ""
serviceAccountName: ""
extraArgs: []
extraEnv: []
storage:
  size: 20Gi
  className: ""
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi
service:
  https:
    type: ClusterIP
    annotations: {}
  quic:
    type: ClusterIP
    annotations: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
