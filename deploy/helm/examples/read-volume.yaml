# A pod from which to copy the data directory of a stopped replica: see "The quorum is lost for good" in README.md.
# REPLICA stands for its name. If the replicas have tolerations, this pod needs them, too.
apiVersion: v1
kind: Pod
metadata:
  name: read-REPLICA
spec:
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: read
      image: docker.io/library/busybox:1.37-musl
      command: [sh, -c, "trap exit TERM; sleep 86400 & wait"]
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: data, mountPath: /data, readOnly: true}
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-REPLICA, readOnly: true}}
