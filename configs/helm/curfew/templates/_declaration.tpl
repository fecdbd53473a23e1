{{/* The input of `curfew apply` as JSON, with its defaults filled in. Empty if there is nothing to apply. */}}
{{- define "curfew.declaration" -}}
{{- $declaration := .Values.declaration | default dict | deepCopy -}}
{{- if and $declaration (.Values.settings).policy -}}
  {{- fail "settings.policy takes effect only when a cluster forms: move it to declaration.policy" -}}
{{- end -}}
{{- if or (hasKey ($declaration.policy | default dict) "voters") ((.Values.settings).policy).voters -}}
  {{- fail "the chart sets policy.voters itself: set replicas instead" -}}
{{- end -}}
{{- if and .Values.serviceMonitor.enabled (not .Values.serviceMonitor.existingSecret) -}}
  {{- $_ := merge $declaration (dict "api_keys" (dict "prometheus" (dict "scopes" (list "admin:read")))) -}}
{{- end -}}
{{- range pick $declaration "applications" "api_keys" -}}
  {{- range $name, $object := . -}}
    {{- $_ := set $object "key" ($object.key | default (dict "file" (print $name ".key"))) -}}
  {{- end -}}
{{- end -}}
{{- /* After the last line is removed, the Job must still run, to take back what it declared. */ -}}
{{- $wasDeclared := lookup "v1" "ConfigMap" .Release.Namespace (print (include "curfew.name" .) "-declaration") -}}
{{- if or $declaration $wasDeclared -}}
  {{- merge $declaration (dict "owner" "helm") | toJson -}}
{{- end -}}
{{- end -}}

{{/* The Secret that contains the files to which the declaration refers. */}}
{{- define "curfew.declarationSecretName" -}}
{{ (.Values.apply).existingSecret | default .Values.existingSecret | required "declared keys need a Secret: create one as described in values.yaml, and set existingSecret or apply.existingSecret" }}
{{- end -}}

{{/* The Secret entries to which the declaration refers, as the `items` of a volume. */}}
{{- define "curfew.declarationSecretItems" -}}
{{- range regexFindAll `\{"file":"[^"]+"\}` (include "curfew.declaration" .) -1 | uniq }}
{{- $file := (fromJson .).file }}
- { key: {{ quote $file }}, path: {{ quote $file }} }
{{- end }}
{{- end -}}
