{{- /*
This pod replaces the replicas after a change of the StatefulSet. Kubernetes would stop one while another is down: with
the policy Parallel, it ignores pods with lower numbers, and it never asks the PodDisruptionBudget or other regions. A
hook could only check before the first replica. The pod is ready when all is done, so that "helm --wait" waits for it.
*/}}
{{- $name := print .Release.Name "-rollout" }}
{{- $labels := include "epaxos.labels" (list . "rollout") -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  strategy: {type: Recreate}
  progressDeadlineSeconds: 2147483647 # none
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        checksum/replicas: {{ include (print .Template.BasePath "/statefulset.yaml") . | sha256sum | quote }}
    spec:
      {{- include "epaxos.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      initContainers:
        - name: tools # the image of kubectl has no shell
          {{- include "epaxos.adminContainer" . | nindent 10 }}
          command: [sh, -ec, "cp -f /bin/epaxos /bin/busybox /tools; /tools/busybox --install -s /tools"]
          volumeMounts:
            - {name: tools, mountPath: /tools}
      containers:
        - name: rollout
          image: {{ quote .Values.form.kubectlImage }}
          command:
            - /tools/sh
            - -c
            - |
              trap exit TERM
              export PATH=/tools:$PATH HOME=/tools POD_NAMESPACE={{ .Release.Namespace }}
              replicas=app.kubernetes.io/name=epaxos,app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=replica
              others_are_up() {
                members=`epaxos member list` || return
                if echo "$members" | grep -Ev "^[0-9]+ +$1 " | grep -E \
                  ' voter +(unreachable|disk full|joining|removed|catching up|waiting for a quorum|no quorum)'; then
                  echo "$1 waits for these replicas"
                  return 1
                fi
              }
              evict() {
                echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$1'"}}' |
                  kubectl create --raw /api/v1/namespaces/$POD_NAMESPACE/pods/$1/eviction -f - >/dev/null && echo "evicted $1"
              }
              while true; do
                IFS=, read revision wanted updated ready <<END
              `kubectl get statefulset {{ .Release.Name }} -o \
                'jsonpath={.status.updateRevision},{.spec.replicas},{.status.updatedReplicas},{.status.readyReplicas}'`
              END
                if [ "$revision" ] && [ "$updated,$ready" = "$wanted,$wanted" ]; then >/tools/done; else rm -f /tools/done; fi
                if [ "$revision" ] && [ "$updated" != "$wanted" ]; then
                  for pod in `kubectl get pods -o name -l $replicas,controller-revision-hash!=$revision | cut -d/ -f2 | sort -r`; do
                    # The pause lets clients return to the previous replica, and shows whether that keeps running.
                    others_are_up $pod && sleep 5 && others_are_up $pod && evict $pod && break
                  done
                fi
                sleep 5 & wait
              done
          envFrom: [{configMapRef: {name: {{ .Release.Name }}-client}}]
          readinessProbe:
            exec: {command: [/tools/test, -e, /tools/done]}
            periodSeconds: 2
            failureThreshold: 1
          resources: {{ toJson .Values.helperResources }}
          securityContext: {{ include "epaxos.restricted" . }}
          volumeMounts:
            - {name: tools, mountPath: /tools}
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        - {name: tools, emptyDir: {}}
        - {{ include "epaxos.adminVolume" . | indent 10 | trim }}
        - {{ include "epaxos.tokenVolume" . }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
    resourceNames:
      {{- range until (int .Values.replicas) }}
      - {{ $.Release.Name }}-{{ add1 . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
