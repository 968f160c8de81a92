apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "epaxos.labels" (list . "replica") }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "epaxos.labels" (list . "replica") }}
