# The Service for clients, which routes to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "curfew.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.addLabels" (list (include "curfew.labels" .) (.Values.service).labels) | nindent 4 }}
  {{- with (.Values.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ (.Values.service).type | default "ClusterIP" }}
  selector: {{- include "curfew.selector" . | nindent 4 }}
  ports:
    - { name: api, port: {{ include "curfew.port" . }}, targetPort: api }
    {{- if .Values.redis.enabled }}
    - { name: redis, port: 7406, targetPort: redis }
    {{- end }}
---
# A DNS name for each node. The nodes must be able to find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "curfew.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "curfew.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 7400 }
    - { name: admin, port: 7401 }
    - { name: peer, port: 7402 }
    {{- if .Values.redis.enabled }}
    - { name: redis, port: 7406 }
    - { name: sentinel, port: 7407 }
    {{- end }}
