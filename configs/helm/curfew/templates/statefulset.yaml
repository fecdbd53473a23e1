{{- include "curfew.checkReplicas" . -}}
{{- include "curfew.checkName" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "curfew.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.labels" . | nindent 4 }}
  annotations:
    curfew/pod-checksum: {{ include "curfew.podChecksum" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "curfew.name" . }}-nodes
  # Node IDs start at 1.
  ordinals: { start: 1 }
  # A node is ready only after all have formed the cluster. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "curfew.selector" . | nindent 6 }}
  template:
    {{- include "curfew.nodePod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          curfew/replicas: {{ include "curfew.initialReplicas" . | quote }}
      spec: {{- include "curfew.claimSpec" . | nindent 8 }}
