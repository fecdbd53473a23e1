{{- $declaration := include "curfew.declaration" . | default "{}" | fromJson -}}
{{- $issuers := list ($declaration.policy).issuer (include "curfew.issuer" .) | compact | uniq -}}
{{- range $name, $application := $declaration.applications }}
---
# The environment of an application's pods, which mount their key and the CA certificate at /run/secrets/curfew.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "curfew.applicationConfigName" (list $ $name) }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "curfew.labels" $ | nindent 4 }}
data:
  CURFEW_URL: {{ include "curfew.nodeAddresses" (list $ "https://%s:7400") }}
  CURFEW_ISSUER: {{ join "," $issuers | quote }}
  CURFEW_AUDIENCE: {{ $application.audience | default $name | quote }}
  CURFEW_KEY_FILE: /run/secrets/curfew/api.key
  CURFEW_CA_FILE: /run/secrets/curfew/ca.crt
  {{- if $.Values.redis.enabled }}
  REDIS_SENTINELS: {{ include "curfew.nodeAddresses" (list $ "%s:7407") }}
  REDIS_SENTINEL_NAME: {{ (($.Values.settings).sentinel).names | default "curfew" | toJson | regexFind `[^][",'\\ ]+` | quote }}
  {{- end }}
{{- end }}
