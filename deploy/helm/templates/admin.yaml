{{- if .Values.admin.enabled }}
{{- $labels := include "epaxos.labels" (list . "admin") }}
# A place to run commands, because kubectl cannot forward UDP.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-admin
  labels: {{ $labels }}
spec:
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        checksum/endpoints: {{ include "epaxos.addresses" . | sha256sum | quote }}
    spec:
      {{- include "epaxos.pod" . | nindent 6 }}
      containers:
        - name: admin
          {{- include "epaxos.adminContainer" . | nindent 10 }}
          command: [sh, -c, "trap exit TERM; while true; do sleep 86400 & wait; done"]
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {{ include "epaxos.adminVolume" . | indent 10 | trim }}
        - {name: tmp, emptyDir: {}}
{{- end }}
