# docs/kubernetes.md describes the common tasks.

# standalone, sentinel or cluster. It cannot be changed in an installed release.
topology: sentinel
# The name of the StatefulSet and of the clients' Service, and the prefix of all others. Default: the release's name.
fullnameOverride: ""

image:
  repository: gossamer # built by deploy/Containerfile
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # names

# async, or quorum: no acknowledged write is lost in a failover. quorum needs two replicas for each primary.
durability: async
# Directives of the server, as in redis.conf. A change restarts the servers one by one.
config: ""
# maxmemory, as a share of resources.limits.memory. The rest is for what a saving child copies, and for buffers.
maxmemoryPercent: 50
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1536Mi}
persistence: # cannot be changed in an installed release
  enabled: true
  size: 4Gi
  storageClass: ""

sentinel:
  replicas: 2 # besides the primary
  sentinels: 3
  primaryName: mymaster
  # How long restarted replicas wait for an absent primary, which may have more data, before one replaces it.
  primaryGraceSeconds: 120
  config: "" # directives of sentinel.conf
  storageSize: 64Mi
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 192Mi}

cluster:
  shards: 3
  replicas: 1 # of each shard
  # The agent sets the number of pods, and removes pods only when they are empty. With false the manifest has the
  # number, the agent needs no access to the API, and you must empty the pods before you lower it.
  agentScales: true
  agentResources:
    requests: {cpu: 20m, memory: 40Mi}
    limits: {memory: 256Mi}

auth:
  # A Secret with the keys REDISCLI_AUTH, and USER_<name> for each user; for the metrics, GOSSAMER_STAT_PASSWORD and
  # GOSSAMER_STAT_USER (any name).
  # KEY_PREVIOUS is a second valid password. Needed where the chart is rendered without a cluster, as by Argo CD.
  existingSecret: ""
  password: "" # of the user `default`; generated once if empty
  previousPassword: ""
  users: {}
  #   shop:
  #     rules: "~shop:* +@read +@write +@connection -@dangerous"
  #     password: ""          # generated once if empty
  #     previousPassword: ""

tls:
  enabled: false # to change it, uninstall the release and install it again
  existingSecret: "" # with ca.crt, tls.crt and tls.key, as cert-manager writes it; else a CA is generated once
  authClients: false # require client certificates
clusterDomain: cluster.local # for the generated certificate

service:
  type: ClusterIP
  annotations: {}

metrics:
  enabled: false
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule: # the rules cover all releases that one Prometheus scrapes
    enabled: false
    labels: {}
  resources:
    requests: {cpu: 20m, memory: 48Mi}
    limits: {memory: 256Mi}

backup:
  mode: none # none, scheduled or continuous
  store: "" # s3://BUCKET/PATH, gs://... or az://...
  schedule: "0 3 * * *"
  suspend: false
  keep: daily=7,weekly=4
  # These apply to a restore too.
  existingSecret: "" # becomes the environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL
  serviceAccountName: "" # for IRSA or Workload Identity
  encryptionSecret: "" # its key `key` encrypts the backups
  resources:
    requests: {cpu: 50m, memory: 128Mi}

restore: # fills a new release; has no effect in an upgrade
  from: "" # a store, or STORE/NAME of one backup
  system: "" # NAMESPACE.NAME of the release, if the store has several
  to: "" # for continuous backups: `latest`, or a time in UTC

networkPolicy:
  enabled: false
  clients: # NetworkPolicyPeers that may connect
    - podSelector: {}
  metricsClients:
    - namespaceSelector: {}

podDisruptionBudget:
  enabled: true
# Half of it is for a primary's handover, the rest for writing the data.
terminationGracePeriodSeconds: 120
# ScheduleAnyway or DoNotSchedule, if pods cannot be spread evenly. Default: the latter for a cluster.
whenUnsatisfiable: ""
topologyKey: kubernetes.io/hostname
podSecurityContext: # on OpenShift, set the three numbers to null
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
