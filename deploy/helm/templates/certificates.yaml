{{- if .Values.tls.certManager }}
{{- $name := .Release.Name }}
{{- $labels := include "epaxos.labels" (list . "certificate") }}
{{- if not .Values.tls.issuerRef }}
{{- if .Values.join }}
{{- fail "all releases of a cluster must trust the same authority: set tls.issuerRef" }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{ $labels }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-authority
  labels: {{ $labels }}
spec:
  secretName: {{ $name }}-authority
  isCA: true
  commonName: {{ $name }} authority
  duration: 87600h # ten years
  privateKey: {algorithm: ECDSA, rotationPolicy: Never} # with a new key, pods would not trust each other
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  ca: {secretName: {{ $name }}-authority}
{{- end }}

{{- /* The role and name in each Secret. */}}
{{- $identities := dict (print $name "-user-admin") "client/admin" }}
{{- range $user, $_ := include "epaxos.users" . | fromJson }}
{{- $_ := set $identities (print $name "-user-" $user) (print "client/" $user) }}
{{- end }}
{{- range until (int .Values.replicas) }}
{{- $_ := set $identities (printf "%s-%d-tls" $name (add1 .)) (printf "replica/%s-%d" $name (add1 .)) }}
{{- end }}
{{- range $secret, $identity := $identities }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $secret }}
  labels: {{ $labels }}
spec:
  secretName: {{ $secret }}
  commonName: {{ base $identity | quote }}
  uris: ["epaxos://{{ include "epaxos.cluster" $ }}/{{ $identity }}"]
  usages: [digital signature, client auth{{ if hasPrefix "replica/" $identity }}, server auth{{ end }}]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {{ $.Values.tls.issuerRef | default (dict "kind" "Issuer" "name" $name) | toJson }}
{{- end }}
{{- end }}
