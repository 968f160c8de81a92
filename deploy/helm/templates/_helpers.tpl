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

{{/* Fields of a container that acts as the administrator. It must mount the volume tls at /tls. */}}
{{- define "epaxos.adminContainer" -}}
image: {{ include "epaxos.image" . }}
envFrom: [{configMapRef: {name: {{ .Release.Name }}-client}}]
resources: {{ toJson .Values.helperResources }}
securityContext: {{ include "epaxos.restricted" . }}
{{- end }}

{{- define "epaxos.adminVolume" -}}
name: tls
projected:
  defaultMode: 0440
  sources:
    - secret:
        name: {{ .Release.Name }}-user-admin
        items:
          - {key: tls.crt, path: tls.crt}
          - {key: tls.key, path: tls.key}
    - {{ if .Values.tls.caConfigMap }}configMap{{ else }}secret{{ end }}:
        name: {{ .Values.tls.caConfigMap | default (print .Release.Name "-user-admin") }}
        items: [{key: ca.crt, path: ca.crt}]
{{- end }}

{{/* The credentials of kubectl. */}}
{{- define "epaxos.tokenVolume" -}}
{name: token, projected: {sources: [{serviceAccountToken: {path: token}}, {configMap: {name: kube-root-ca.crt}}]}}
{{- end }}
