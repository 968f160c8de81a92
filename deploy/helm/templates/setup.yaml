{{- /*
The Job forms the cluster, records this in a ConfigMap, and sets the rights of the users. See decision "The chart".
*/}}
{{- define "epaxos.setupJob" -}}
{{- $users := include "epaxos.users" . | fromJson -}}
backoffLimit: 1000 # it waits for certificates, volumes and other regions
template:
  metadata:
    labels: {{ include "epaxos.labels" (list . "setup") }}
  spec:
    {{- include "epaxos.pod" . | nindent 4 }}
    restartPolicy: OnFailure
    {{- if .Values.form.enabled }}
    serviceAccountName: {{ .Release.Name }}-setup
    initContainers:
      # Never form a cluster unless we can record it: this needs the image of kubectl, and the permission.
      - name: check
        args: [apply, --server-side, --filename=/manifest/record.yaml, --dry-run=server]
        {{- include "epaxos.kubectlContainer" . | nindent 8 }}
      - name: form
        {{- include "epaxos.adminContainer" . | nindent 8 }}
        command:
          - sh
          - -c
          - |
            if [ -e /record/formed ]; then
              echo "The ConfigMap {{ .Release.Name }}-formed says that the cluster was formed before."
            else
              exec epaxos form "$@"
            fi
          - form
        {{- with .Values.form.restore }}
        args: [{{ print "--restore=/backups/" . | quote }}, --timeout=24h, --confirm-users={{ $.Values.form.confirmUsers | default false }}]
        {{- else }}
        args: [--timeout=10m]
        {{- end }}
        volumeMounts:
          - {name: tls, mountPath: /tls, readOnly: true}
          - {name: record, mountPath: /record, readOnly: true}
          {{- if .Values.form.restore }}
          - {name: backups, mountPath: /backups, readOnly: true}
          {{- end }}
      - name: record
        args: [apply, --server-side, --filename=/manifest/record.yaml]
        {{- include "epaxos.kubectlContainer" . | nindent 8 }}
    {{- end }}
    containers:
      - name: users
        {{- include "epaxos.adminContainer" . | nindent 8 }}
        command:
          - sh
          - -exc
          - |
            {{- /* This right marks the users of the release. It is all that one keeps who is no longer in the values. */}}
            mark=.helm/{{ .Release.Name }}/
            before=`epaxos access list`
            for user in `echo "$before" | grep -F '"'$mark'"' | cut -d' ' -f1`; do
              case " {{ keys $users | sortAlpha | join " " }} " in
                *" $user "*) ;;
                *) epaxos access add $user --read=$mark ;;
              esac
            done
            {{- range $name, $user := $users }}
            epaxos access add {{ $name }} --read=$mark
              {{- range $user.read }} --read={{ include "epaxos.shellWord" . }}{{ end }}
              {{- range $user.write }} --write={{ include "epaxos.shellWord" . }}{{ end }}
              {{- range $user.call }} --call={{ include "epaxos.shellWord" . }}{{ end }}
              {{- if $user.backup }} --backup{{ end }}
              {{- with $user.quota }} --quota={{ include "epaxos.shellWord" . }}{{ end }}
            {{- end }}
            epaxos access list
        volumeMounts:
          - {name: tls, mountPath: /tls, readOnly: true}
    volumes:
      - {{ include "epaxos.adminVolume" . | indent 8 | trim }}
      {{- if .Values.form.enabled }}
      - {name: record, configMap: {name: {{ .Release.Name }}-formed, optional: true}}
      - {name: manifest, configMap: {name: {{ .Release.Name }}-setup}}
      - {{ include "epaxos.tokenVolume" . }}
      {{- if .Values.form.restore }}
      - name: backups
        persistentVolumeClaim:
          claimName: {{ required "form.restore needs backup.claim" .Values.backup.claim }}
      {{- end }}
      {{- end }}
{{- end }}

{{- define "epaxos.kubectlContainer" -}}
image: {{ quote .Values.form.kubectlImage }}
resources: {{ toJson .Values.helperResources }}
securityContext: {{ include "epaxos.restricted" . }}
volumeMounts:
  - {name: manifest, mountPath: /manifest, readOnly: true}
  - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{- /* Quotes a text for the shell. In a command, Kubernetes turns $$ into $. */}}
{{- define "epaxos.shellWord" -}}
'{{ . | replace "'" "'\\''" | replace "$" "$$" }}'
{{- end }}

{{- $labels := include "epaxos.labels" (list . "setup") }}
{{- $spec := include "epaxos.setupJob" . }}
# This is not a hook, because "helm install --wait" would wait for ready replicas before it runs one. A Job cannot be
# changed, so each version has its own name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-setup-{{ sha256sum $spec | trunc 8 }}
  labels: {{ $labels }}
spec:
  {{- $spec | nindent 2 }}
{{- if .Values.form.enabled }}
---
# The record is not a part of the release, and has none of its labels. So no tool resets, prunes or uninstalls it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-setup
  labels: {{ $labels }}
data:
  record.yaml: |
    apiVersion: v1
    kind: ConfigMap
    metadata: {name: {{ .Release.Name }}-formed, namespace: {{ quote .Release.Namespace }}}
    data:
      formed: While this ConfigMap exists, the chart does not form a new cluster, even if all volumes are empty.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-setup
  labels: {{ $labels }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-setup
  labels: {{ $labels }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ .Release.Name }}-formed] # with server-side apply, this also restricts "create"
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-setup
  labels: {{ $labels }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-setup}
subjects: [{kind: ServiceAccount, name: {{ .Release.Name }}-setup, namespace: {{ quote .Release.Namespace }}}]
{{- end }}
