{{- if .Values.serviceMonitor.enabled -}}
{{- $key := dict "name" .Values.serviceMonitor.existingSecret "key" "api.key" -}}
{{- $ca := dict "name" .Values.serviceMonitor.existingSecret "key" "ca.pem" -}}
{{- if not .Values.serviceMonitor.existingSecret -}}
  {{- $file := (include "curfew.declaration" . | fromJson).api_keys.prometheus.key.file -}}
  {{- $key = dict "name" (include "curfew.declarationSecretName" .) "key" $file -}}
  {{- $ca = dict "name" (include "curfew.caSecretName" .) "key" "ca.crt" -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "curfew.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "curfew.chartLabels" . | fromYaml) (.Values.serviceMonitor.labels | default dict) (.Values.commonLabels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "curfew.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: admin
      scheme: https
      interval: 5s
      authorization:
        credentials: {{ toJson $key }}
      tlsConfig:
        serverName: {{ include "curfew.host" . }}
        ca:
          secret: {{ toJson $ca }}
      # The alert rules expect one job per cluster, with a name that begins with `curfew`.
      relabelings:
        - { action: replace, targetLabel: job, replacement: curfew/{{ .Release.Namespace }}/{{ .Release.Name }} }
{{- end }}
