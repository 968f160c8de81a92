# An application with the agent as a sidecar, for the release "epaxos" with the values of agent-sidecar.yaml. It finds
# Redis at 127.0.0.1:6379 and Consul at 127.0.0.1:8500. Only this pod can connect, so there is no password, and its
# containers may run as any user. Apply it with kubectl.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: agent
          image: ghcr.io/epaxos/epaxos:0.1.0
          restartPolicy: Always # starts before the application, and stops after it
          args: [agent, --redis=127.0.0.1:6379, --http=127.0.0.1:8500, "--admin-listen=:7410", "--os-users=*"]
          envFrom: [{configMapRef: {name: epaxos-client}}]
          ports: [{name: agent-admin, containerPort: 7410}] # also has /metrics
          startupProbe: {httpGet: {path: /readyz, port: agent-admin}, periodSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /livez, port: agent-admin}}
          # Without a quorum, the pod gets no traffic. Remove this if the application is still useful then.
          readinessProbe: {httpGet: {path: /readyz, port: agent-admin}, periodSeconds: 2}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: epaxos, mountPath: /tls, readOnly: true}]
      containers:
        - name: shop # replace this with your application
          image: docker.io/library/busybox:1.37
          command: [sh, -c, "while true; do (echo INCR visits; echo QUIT) | nc 127.0.0.1 6379; sleep 1; done"]
          securityContext: {runAsUser: 1000, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumes:
        - {name: epaxos, secret: {secretName: epaxos-user-shop, defaultMode: 0440}}
