# The Service for clients, which routes to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "curfew.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.addLabels" (list (include "curfew.chartLabels" .) .Values.commonLabels .Values.service.labels) | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector: {{- include "curfew.selector" . | nindent 4 }}
  ports:
    - name: api
      port: {{ include "curfew.port" . }}
      targetPort: api
      {{- with .Values.service.nodePort }}
      {{- if not (has $.Values.service.type (list "NodePort" "LoadBalancer")) }}
        {{- fail "service.nodePort requires service.type to be NodePort or LoadBalancer" }}
      {{- end }}
      nodePort: {{ . }}
      {{- end }}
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
  {{- $labels := print (include "curfew.chartLabels" .) "\napp.kubernetes.io/component: nodes" }}
  labels: {{- include "curfew.addLabels" (list $labels .Values.commonLabels) | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector: {{- include "curfew.selector" . | nindent 4 }}
  ports:
    - { name: api, port: 7400 }
    - { name: admin, port: 7401 }
    - { name: peer, port: 7402 }
    {{- if .Values.redis.enabled }}
    - { name: redis, port: 7406 }
    - { name: sentinel, port: 7407 }
    {{- end }}
