{{- if .Values.backup.claim }}
{{- $labels := include "epaxos.labels" (list . "backup") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{ $labels }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {{ $labels }}
        spec:
          {{- include "epaxos.pod" . | nindent 10 }}
          restartPolicy: Never # keeps the logs of failures
          containers:
            - name: backup
              {{- include "epaxos.adminContainer" . | nindent 14 }}
              # Old backups are only deleted after a new one has been saved and verified.
              command:
                - sh
                - -ec
                - |
                  cd /backups
                  epaxos snapshot save {{ .Release.Name }}-`date -u +%Y%m%dT%H%M%SZ`.snapshot
                  ls -r {{ .Release.Name }}-????????T??????Z.snapshot | tail -n +{{ add1 .Values.backup.keep }} | xargs rm -f
                  ls -l
              volumeMounts:
                - {name: tls, mountPath: /tls, readOnly: true}
                - {name: backups, mountPath: /backups}
          volumes:
            - {{ include "epaxos.userVolume" (list . "nightly-backup") | indent 14 | trim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ .Values.backup.claim }}}}
{{- end }}
