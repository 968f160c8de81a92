# The environment of a client that mounts the Secret of its user at /tls.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-client
  labels: {{ include "epaxos.labels" (list . "client") }}
data:
  EPAXOS_ENDPOINTS: {{ include "epaxos.addresses" . | quote }}
  EPAXOS_TLS_CA: /tls/ca.crt
  EPAXOS_TLS_CERT: /tls/tls.crt
  EPAXOS_TLS_KEY: /tls/tls.key
