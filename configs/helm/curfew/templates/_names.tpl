{{/* The name of the StatefulSet, and of the Service for clients. */}}
{{- define "curfew.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-curfew") (contains "curfew" .Release.Name) -}}
{{- /* Kubernetes accepts a longer StatefulSet name, but then fails to create its pods. */ -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "%s must begin with a letter and contain at most 52 letters, digits, and hyphens: choose a different release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The host of the Service for clients. */}}
{{- define "curfew.host" -}}
{{ include "curfew.name" . }}.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The domain in which each pod has its name. */}}
{{- define "curfew.nodesDomain" -}}
{{ include "curfew.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The Secret with the cluster secret and the root API key. */}}
{{- define "curfew.secretName" -}}
{{ .Values.existingSecret | default (print (include "curfew.name" .) "-keys") }}
{{- end -}}

{{- define "curfew.selector" -}}
app.kubernetes.io/name: curfew
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "curfew.labels" -}}
{{ include "curfew.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}
