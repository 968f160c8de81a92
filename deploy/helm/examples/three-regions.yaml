# One replica in each of three Kubernetes clusters. Install the same values in each, with the region as the release:
#
#   helm install paris deploy/helm -f three-regions.yaml --kube-context paris --set form.enabled=true
#   helm install tokyo deploy/helm -f three-regions.yaml --kube-context tokyo
#   helm install lima  deploy/helm -f three-regions.yaml --kube-context lima
#
# No replica is ready before all three are running. Pods must reach each other's IP addresses with UDP.
cluster: prod
replicas: 1
join:
  - paris-1.paris.epaxos.example.com:7400
  - tokyo-1.tokyo.epaxos.example.com:7400
  - lima-1.lima.epaxos.example.com:7400

# external-dns publishes the address of each pod as POD.DOMAIN.
domain: "{{ .Release.Name }}.epaxos.example.com"
serviceAnnotations:
  external-dns.alpha.kubernetes.io/hostname: "{{ .Release.Name }}.epaxos.example.com"
  external-dns.alpha.kubernetes.io/ttl: "10"

# The issuers of all regions must have the same root.
tls:
  issuerRef: {kind: ClusterIssuer, name: vault}

form:
  enabled: false # only one region forms the cluster
