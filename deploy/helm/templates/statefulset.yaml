{{- $labels := include "epaxos.labels" (list . "replica") }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel # no replica is ready before a quorum is running
  updateStrategy: {type: OnDelete, rollingUpdate: null} # see rollout.yaml
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "epaxos.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      affinity: {{ toJson .Values.affinity }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $labels }}
        {{- end }}
      initContainers:
        # All pods of a StatefulSet get the same Secrets, but a replica must only see its own key. A mount with subPath
        # would miss renewals, so this sidecar copies the files of its pod. It replaces all three at once.
        - name: certificate
          image: {{ include "epaxos.image" . }}
          restartPolicy: Always
          command:
            - sh
            - -c
            - |
              trap exit TERM
              umask 077
              cd /tls
              next=a
              [ "`readlink current`" = a ] && next=b
              while true; do
                mkdir -p $next
                if cp -f /secrets/$POD/ca.crt /secrets/$POD/tls.crt /secrets/$POD/tls.key $next &&
                  ! diff -q current/ $next >/dev/null 2>&1; then
                  ln -sfn $next link && mv -T link current && echo "copied the certificate of $POD"
                  [ $next = a ] && next=b || next=a
                fi
                sleep 5 & wait
              done
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          startupProbe:
            exec: {command: [test, -e, /tls/current]}
            periodSeconds: 2
            failureThreshold: 300
          resources: {{ toJson .Values.helperResources }}
          securityContext: {{ include "epaxos.restricted" . }}
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: tls, mountPath: /tls}
      containers:
        - name: epaxos
          image: {{ include "epaxos.image" . }}
          args: [serve]
          env:
            - {name: EPAXOS_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: EPAXOS_ADVERTISE, value: "$(EPAXOS_NAME).{{ include "epaxos.domain" . }}:7400"}
            - {name: EPAXOS_JOIN, value: {{ include "epaxos.addresses" . | quote }}}
            - {name: EPAXOS_AUTO_REPLACE, value: {{ .Values.autoReplace | quote }}}
            - {name: EPAXOS_DIR, value: /data/replica} # the root of a volume may contain lost+found
            - {name: EPAXOS_LISTEN, value: ":7400"}
            - {name: EPAXOS_ADMIN_LISTEN, value: ":7400"}
            - {name: EPAXOS_TLS_CA, value: /tls/current/ca.crt}
            - {name: EPAXOS_TLS_CERT, value: /tls/current/tls.crt}
            - {name: EPAXOS_TLS_KEY, value: /tls/current/tls.key}
            {{- if not (or (dig "limits" "memory" "" (.Values.resources | default dict)) (hasKey .Values.settings "EPAXOS_LIMITS_MEMORY")) }}
            # Without a limit, the replica would plan with most of the memory of its node.
            - {name: EPAXOS_LIMITS_MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory}}}
            {{- end }}
            {{- range $name, $value := .Values.settings }}
            - {name: {{ $name }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
          ports:
            - {name: quic, containerPort: 7400, protocol: UDP}
            - {name: metrics, containerPort: 7400, protocol: TCP}
          startupProbe: # a replica reads and verifies all data first
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          securityContext: {{ include "epaxos.restricted" . }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls, readOnly: true}
      volumes:
        - {name: tls, emptyDir: {medium: Memory}}
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              {{- range until (int .Values.replicas) }}
              {{- $pod := printf "%s-%d" $.Release.Name (add1 .) }}
              - secret:
                  name: {{ $pod }}-tls
                  optional: true # a pod must not wait for the Secret of another one
                  items:
                    - {key: tls.crt, path: {{ $pod }}/tls.crt}
                    - {key: tls.key, path: {{ $pod }}/tls.key}
              - {{ if $.Values.tls.caConfigMap }}configMap{{ else }}secret{{ end }}:
                  name: {{ $.Values.tls.caConfigMap | default (print $pod "-tls") }}
                  optional: true
                  items: [{key: ca.crt, path: {{ $pod }}/ca.crt}]
              {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage }}}}
