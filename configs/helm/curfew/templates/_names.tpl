{{/* The name of the StatefulSet, and of the Service for clients. */}}
{{- define "curfew.name" -}}
{{- $base := .Values.nameOverride | default "curfew" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $base) (contains $base .Release.Name)) -}}
{{- /* Kubernetes accepts a longer StatefulSet name, but then fails to create its pods. */ -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) -}}
{{- fail (printf "%s must begin with a letter and contain at most 52 letters, digits, and hyphens: choose a different release name, or set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* The host of the Service for clients. */}}
{{- define "curfew.host" -}}
{{ include "curfew.name" . }}.{{ .Release.Namespace }}.svc
{{- end -}}

{{- define "curfew.port" -}}
{{ .Values.service.port }}
{{- end -}}

{{- define "curfew.url" -}}
https://{{ print (include "curfew.host" .) ":" (include "curfew.port" .) | trimSuffix ":443" }}
{{- end -}}

{{- define "curfew.issuer" -}}
{{ .Values.issuer | default (include "curfew.url" .) }}
{{- end -}}

{{/* Empty for the namespace's default account. */}}
{{- define "curfew.serviceAccountName" -}}
{{- with .Values.serviceAccount -}}
{{ .name | default (ternary "" (include "curfew.name" $) (not .create)) }}
{{- end -}}
{{- end -}}

{{/* The domain in which each pod has its name. */}}
{{- define "curfew.nodesDomain" -}}
{{ include "curfew.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* The addresses of all nodes, separated by commas. Takes a list: the context, and a format for each host. */}}
{{- define "curfew.nodeAddresses" -}}
{{- $root := first . -}}
{{- range until (int $root.Values.replicas) -}}
{{- if . }},{{ end -}}
{{- printf "%s-%d.%s" (include "curfew.name" $root) (add1 .) (include "curfew.nodesDomain" $root) | printf (last $) -}}
{{- end -}}
{{- end -}}

{{/* The ConfigMap with an application's environment. Takes a list: the context, and the application's name. */}}
{{- define "curfew.applicationConfigName" -}}
{{- $name := last . -}}
{{- $valid := regexReplaceAll "[^a-z0-9]+" (lower $name) "-" | trimAll "-" -}}
{{ include "curfew.name" (first .) }}-app-{{ $valid }}{{ if ne $name $valid }}-{{ sha256sum $name | trunc 8 }}{{ end }}
{{- end -}}

{{/* The Secret with the cluster secret and the root API key. */}}
{{- define "curfew.secretName" -}}
{{ .Values.existingSecret | default (print (include "curfew.name" .) "-keys") }}
{{- end -}}

{{- define "curfew.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "curfew" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "curfew.chartLabels" -}}
{{ include "curfew.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "curfew.labels" -}}
{{ include "curfew.addLabels" (list (include "curfew.chartLabels" .) .Values.commonLabels) }}
{{- end -}}

{{/* Joins a list: the chart's labels as YAML, and then maps of the user's labels, which may replace only each other. */}}
{{- define "curfew.addLabels" -}}
{{- $reserved := first . | fromYaml -}}
{{- $labels := deepCopy $reserved -}}
{{- range rest . -}}
  {{- range $name, $value := . -}}
    {{- if hasKey $reserved $name -}}
      {{- fail (printf "the chart sets the label %s itself: remove it from your values" $name) -}}
    {{- end -}}
    {{- $_ := set $labels $name $value -}}
  {{- end -}}
{{- end -}}
{{- toYaml $labels -}}
{{- end -}}
