{{- if .Values.serviceMonitor.enabled -}}
{{- $secret := required "serviceMonitor.existingSecret is missing: name a Secret with api.key and ca.pem" .Values.serviceMonitor.existingSecret -}}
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
        credentials: { name: {{ quote $secret }}, key: api.key }
      tlsConfig:
        serverName: {{ include "curfew.host" . }}
        ca:
          secret: { name: {{ quote $secret }}, key: ca.pem }
      # The alert rules expect one job per cluster, with a name that begins with `curfew`.
      relabelings:
        - { action: replace, targetLabel: job, replacement: curfew/{{ .Release.Namespace }}/{{ .Release.Name }} }
{{- end }}
