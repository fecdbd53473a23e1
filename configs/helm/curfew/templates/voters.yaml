# The nodes reread this number. In their environment, it would restart a pod while scaling down deletes two others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "curfew.name" . }}-voters
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.labels" . | nindent 4 }}
data:
  voters: {{ .Values.replicas | quote }}
