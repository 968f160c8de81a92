# This gives each pod a name: epaxos-1.epaxos. Clients connect to the pods themselves, because a virtual IP address
# could send packets of one QUIC connection to different replicas.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "epaxos.labels" (list . "replica") }}
  annotations: {{ tpl (toYaml .Values.serviceAnnotations) . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # replicas are ready when they have found each other
  selector: {{ include "epaxos.labels" (list . "replica") }}
  ports:
    - {name: quic, port: 7400, protocol: UDP}
    - {name: metrics, port: 7400, protocol: TCP}
