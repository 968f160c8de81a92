{{- define "epaxos.image" -}}
{{ .Values.image | default (print "ghcr.io/epaxos/epaxos:" .Chart.AppVersion) | quote }}
{{- end }}

{{- define "epaxos.cluster" -}}
{{ .Values.cluster | default (print .Release.Name "." .Release.Namespace) }}
{{- end }}

{{- define "epaxos.domain" -}}
{{ tpl .Values.domain . | default (print .Release.Name "." .Release.Namespace ".svc." .Values.clusterDomain) }}
{{- end }}

{{/* The addresses of all replicas, separated by commas. */}}
{{- define "epaxos.addresses" -}}
{{- $own := list }}
{{- range until (int .Values.replicas) }}
{{- $address := printf "%s-%d.%s:7400" $.Release.Name (add1 .) (include "epaxos.domain" $) }}
{{- if and $.Values.join (not (has $address $.Values.join)) }}
{{- fail (print "join must contain the address of each replica of this release: add " $address ", or correct domain") }}
{{- end }}
{{- $own = append $own $address }}
{{- end }}
{{- .Values.join | default $own | join "," }}
{{- end }}

{{/* The labels of a component. The argument is a list of the root context and its name. */}}
{{- define "epaxos.labels" -}}
{{ dict "app.kubernetes.io/name" "epaxos" "app.kubernetes.io/instance" (first .).Release.Name "app.kubernetes.io/component" (last .) | toJson }}
{{- end }}

{{/* Fields of all pods. */}}
{{- define "epaxos.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false # their variables may begin with EPAXOS_
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "epaxos.restricted" -}}
{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* Fields of a container that runs our commands. It must mount the volume tls at /tls. */}}
{{- define "epaxos.adminContainer" -}}
image: {{ include "epaxos.image" . }}
envFrom: [{configMapRef: {name: {{ .Release.Name }}-client}}]
resources: {{ toJson .Values.helperResources }}
securityContext: {{ include "epaxos.restricted" . }}
{{- end }}

{{- define "epaxos.adminVolume" -}}
{{ include "epaxos.userVolume" (list . "admin") }}
{{- end }}

{{/* The volume tls with the certificate of a user. The argument is a list of the context and the user's name. */}}
{{- define "epaxos.userVolume" -}}
{{- $secret := print (first .).Release.Name "-user-" (last .) -}}
{{- $authorities := (first .).Values.tls.caConfigMap -}}
name: tls
projected:
  defaultMode: 0440
  sources:
    - secret:
        name: {{ $secret }}
        items:
          - {key: tls.crt, path: tls.crt}
          - {key: tls.key, path: tls.key}
    - {{ if $authorities }}configMap{{ else }}secret{{ end }}:
        name: {{ $authorities | default $secret }}
        items: [{key: ca.crt, path: ca.crt}]
{{- end }}

{{/* The credentials of kubectl. */}}
{{- define "epaxos.tokenVolume" -}}
{name: token, projected: {sources: [{serviceAccountToken: {path: token}}, {configMap: {name: kube-root-ca.crt}}]}}
{{- end }}

{{/* The users of the release with their rights, as JSON. */}}
{{- define "epaxos.users" -}}
{{- $users := deepCopy .Values.users -}}
{{- if .Values.backup.claim -}}
{{- $_ := set $users "nightly-backup" (dict "backup" true) -}}
{{- end -}}
{{ toJson $users }}
{{- end }}
