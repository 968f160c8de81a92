# Name of the cluster in all certificates: epaxos://CLUSTER/replica/NAME. It cannot be changed later. Clusters that share
# an authority must have different names. The default is RELEASE.NAMESPACE.
cluster: ""

# Number of replicas in this release. They have the names of their pods: RELEASE-1, RELEASE-2, ...
replicas: 3
storage: 10Gi
storageClass: "" # default: that of the Kubernetes cluster
# Without a limit for the memory, its request is the setting limits.memory of each replica, and must be at least 256Mi.
resources:
  requests: {cpu: 500m, memory: 1Gi}
nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}

# Settings for all replicas (docs/configuration.md), for example EPAXOS_LOG_FORMAT: json
settings: {}

# Whether a pod with an empty volume replaces the silent member of its name without "epaxos member replace".
autoReplace: true

image: "" # default: ghcr.io/epaxos/epaxos in the version of the chart
imagePullSecrets: []

tls:
  # Whether cert-manager issues the certificates. Otherwise, you create the Secrets: see README.md.
  certManager: true
  # An issuer of yours, such as {kind: ClusterIssuer, name: vault}. By default, the chart creates an authority.
  issuerRef: {}
  # A ConfigMap with the trusted authorities in ca.crt. By default, each pod trusts ca.crt in its own Secret.
  caConfigMap: ""

form:
  # Whether a Job forms the cluster, unless the ConfigMap RELEASE-formed records that it has done so before.
  enabled: true
  # A file in backup.claim, from which the cluster is formed.
  restore: ""
  # Whether the users of that backup have access at once. Otherwise, they wait for "epaxos access confirm".
  confirmUsers: false
  kubectlImage: registry.k8s.io/kubectl:v1.34.3 # writes the record, and replaces pods after an upgrade

# Users of applications, with the flags of "epaxos access add": see examples/agent-sidecar.yaml.
users: {}

admin:
  # Whether to run a pod with the administrator's certificate: kubectl exec deploy/RELEASE-admin -- epaxos status
  enabled: true

backup:
  # A PersistentVolumeClaim of yours. If it is set, a CronJob saves backups there, as the user nightly-backup.
  claim: ""
  schedule: "17 3 * * *" # in UTC
  keep: 14 # number of backups

# Resources of all containers other than the replicas.
helperResources:
  requests: {cpu: 10m, memory: 32Mi}

clusterDomain: cluster.local
# For several Kubernetes clusters: see examples/three-regions.yaml.
domain: "" # a template; pods are reached at POD.DOMAIN; default: the name of the Service
join: [] # host:port of the replicas of all releases; default: those of this one
serviceAnnotations: {} # templates
