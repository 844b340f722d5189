# README.md has examples, and values.schema.json describes every value.

# Choose group for a new installation. The default stays sentinel, so that existing releases do not change.
# standalone, group, sentinel or cluster. An installed release can change only from sentinel to group.
topology: sentinel
# The name of the StatefulSet and of the clients' Service, and the prefix of all others.
# Default: RELEASE, or RELEASE-ALIAS in a subchart (README.md has the exceptions). An installed release cannot change it.
fullnameOverride: ""
nameOverride: "" # makes that name RELEASE-nameOverride
commonLabels: {} # of all objects and pods
commonAnnotations: {} # of all objects
# Set it where the chart is rendered without a cluster, as by Argo CD. Nothing is generated, and a restore is not a hook.
templateOnly: false

image:
  registry: "" # precedes the repository, or replaces the registry in it
  repository: gossamer # built by deploy/Containerfile
  tag: "" # default: the chart's appVersion
  digest: "" # sha256:...
  pullPolicy: IfNotPresent
  pullSecrets: [] # names

# async, or quorum: no acknowledged write is lost in a failover. quorum needs two replicas for each primary.
# Default: quorum for a group, otherwise async.
durability: ""
# Directives of the server, as in redis.conf. A change restarts the servers one by one.
config: ""
# maxmemory, as a share of resources.limits.memory. The rest is for buffers, and for a forked save if
# that fits. 75 is safe from a limit of 1536Mi on.
maxmemoryPercent: 50
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1536Mi}
persistence: # cannot be changed in an installed release
  enabled: true
  size: 4Gi
  storageClass: "" # default: the global one, or else the cluster's; "-": no class
  ignoreGlobalClass: false

group:
  members: 3 # 3 to 9; three tolerate one failure, five tolerate two
  name: mymaster # for Sentinel clients
  listenAsSentinel: false # the members also answer at NAME-sentinels:26379, as the topology sentinel does

sentinel:
  replicas: 2 # besides the primary
  sentinels: 3
  primaryName: mymaster
  # How long restarted replicas wait for an absent primary, which may have more data, before one replaces it.
  primaryGraceSeconds: 120
  config: "" # directives of sentinel.conf
  storageSize: 64Mi # cannot be changed in an installed release
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 192Mi}

cluster:
  shards: 3
  replicas: 1 # of each shard
  # The agent sets the number of pods, and removes pods only when they are empty. With false the manifest has the
  # number, the agent needs no access to the API, and you must empty and remove the pods before you lower it.
  # It cannot be changed in an installed release.
  agentScales: true
  agentResources:
    requests: {cpu: 20m, memory: 40Mi}
    limits: {memory: 256Mi}

auth:
  # A Secret with the keys REDISCLI_AUTH, and USER_<name> for each user; for the metrics, GOSSAMER_STAT_PASSWORD and
  # GOSSAMER_STAT_USER (any name).
  # KEY_PREVIOUS is a second valid password.
  existingSecret: ""
  existingSecretKey: "" # instead of REDISCLI_AUTH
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
  issuerRef: {} # or have cert-manager issue the certificate: {name: my-ca, kind: ClusterIssuer}
  authClients: false # require client certificates
clusterDomain: cluster.local # for the generated certificate

service: # the clients' Service; except for nodePort, also the default of services.replicas
  type: ClusterIP
  labels: {}
  annotations: {}
  nodePort: 0 # 0: Kubernetes chooses
  externalTrafficPolicy: ""
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  ipFamilies: []
  ipFamilyPolicy: ""
services:
  replicas: {} # the keys of `service`
  metrics: {}
  nodes: {} # headless, so only labels and annotations
  sentinels: {}
serviceAccount: # of the servers under Sentinels, or of a cluster's agent
  labels: {}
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

standby: # one process of `gossamer standby run`, between this release and another site
  remote:
    seeds: [] # HOST:PORT of some of its servers; this turns it on. The pod must reach all of them.
    sentinelName: "" # the seeds are Sentinels, and this is the name of their primary
    user: ""
    existingSecret: "" # with the password
    existingSecretKey: REDISCLI_AUTH
    tls: false
    tlsSecret: "" # with ca.crt; default: the CAs that the image trusts
    clientCertificate: false # that Secret also has tls.crt and tls.key
  # The role of this release when the pair is made; afterwards the sites store their roles.
  initialRole: standby # the pod calls it @site-b; or active: @site-a
  extraArgs: [] # such as --allow-loss
  storageSize: 4Gi # for keys that are saved before they are replaced
  resources:
    requests: {cpu: 250m, memory: 256Mi}

networkPolicy:
  enabled: false
  clients: # NetworkPolicyPeers that may connect
    - podSelector: {}
  metricsClients:
    - namespaceSelector: {}

podDisruptionBudget:
  enabled: true
# With OnDelete, a server or Sentinel changes only when you delete its pod.
updateStrategy: RollingUpdate
# Half of it is for a primary's handover, the rest for writing the data.
terminationGracePeriodSeconds: 120
# ScheduleAnyway or DoNotSchedule, if pods cannot be spread evenly. Default: the latter for a group or a cluster.
whenUnsatisfiable: ""
topologyKey: kubernetes.io/hostname
zoneKey: topology.kubernetes.io/zone # pods prefer different zones; "" ignores them
onePodPerNode: false # never put two servers, or two Sentinels, on one node

# For all pods.
podSecurityContext: # on OpenShift, set the three numbers to ""
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext: {} # merged into one that meets Pod Security's `restricted` level
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {} # its podAntiAffinity applies only to the servers
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# For one kind of pod. A role takes the values for all pods: a map is merged by key, anything else is replaced.
# It also takes sidecars, initContainers, topologySpreadConstraints, the timings of readinessProbe and livenessProbe,
# and the labels and annotations of its StatefulSet, Deployment or job.
roles:
  server: {}
  sentinel: {}
  agent: {}
  metrics: {}
  backup: {} # and a restore
  standby: {}
  task: {} # `helm test`, and the hooks of an upgrade
