{{- define "curfew.generatedTlsName" -}}
{{ include "curfew.name" . }}-generated-tls
{{- end -}}

{{/*
The Secret with the nodes' certificate. Empty if they use the built-in CA.

The Job and the applications need the CA certificate before any node has started, so a new cluster with a declaration
gets a generated certificate. An existing cluster never does, because its clients wouldn't trust it.
*/}}
{{- define "curfew.tlsSecretName" -}}
{{- $generated := include "curfew.generatedTlsName" . -}}
{{- if .Values.tls.existingSecret -}}
  {{- .Values.tls.existingSecret -}}
{{- else if lookup "v1" "Secret" .Release.Namespace $generated -}}
  {{- $generated -}}
{{- else if and (include "curfew.declaration" .) (not .Values.tls.ca) -}}
  {{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") -}}
    {{- fail "without a connection to Kubernetes, as in `helm template` and Argo CD, the chart cannot generate a certificate: set tls.existingSecret, or tls.ca if the cluster already exists, as described in values.yaml" -}}
  {{- end -}}
  {{- if or (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "curfew.name" .)) (include "curfew.volumes" . | fromJsonArray) -}}
    {{- fail (printf "the declaration needs this cluster's CA certificate: set tls.ca to the output of `curfew ca show --pem`, or restore the Secret %s if the cluster had one" $generated) -}}
  {{- end -}}
  {{- $generated -}}
{{- end -}}
{{- end -}}

{{/* The Secret in which clients find ca.crt. */}}
{{- define "curfew.caSecretName" -}}
{{- if .Values.tls.ca -}}
{{ include "curfew.name" . }}-trusted-ca
{{- else -}}
{{ include "curfew.tlsSecretName" . }}
{{- end -}}
{{- end -}}
