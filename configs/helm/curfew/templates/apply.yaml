{{- if include "curfew.declaration" . -}}
{{- $name := include "curfew.name" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-declaration
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.labels" . | nindent 4 }}
data:
  declaration.toml: {{ include "curfew.declaration" . | fromJson | toToml | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job can't be updated, so every change needs a new name. */}}
  name: {{ trunc 48 $name }}-apply-{{ list $name .Values .Chart.Version .Release.Revision | toJson | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.labels" . | nindent 4 }}
  annotations:
    {{- if dig "helmHook" true (.Values.apply | default dict) }}
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
    # A PostSync hook would wait for applications that can't become ready without their keys.
    argocd.argoproj.io/hook: Sync
spec:
  ttlSecondsAfterFinished: 600
  backoffLimit: 2
  podFailurePolicy:
    rules:
      # The command retries temporary failures itself.
      - { action: FailJob, onExitCodes: { operator: In, values: [1, 2] } }
  template:
    metadata:
      {{- /* The Services and the disruption budget must not select this pod. */}}
      {{- $labels := dict "app.kubernetes.io/name" "curfew-apply" "app.kubernetes.io/instance" .Release.Name }}
      labels: {{- include "curfew.addLabels" (list (toYaml $labels) .Values.commonLabels .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "curfew.commonPodFields" . | nindent 6 }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity: { nodeAffinity: {{ toJson . }} }
      {{- end }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "curfew.commonContainerFields" . | nindent 10 }}
          args: [apply, /run/secrets/declaration/declaration.toml, --wait, 15m, --key-file, /run/secrets/admin/root.key{{ if (.Values.apply).force }}, --force{{ end }}]
          env:
            - { name: CURFEW_ADMIN_URL, value: {{ include "curfew.nodeAddresses" (list . "https://%s:7401") | quote }} }
            - { name: CURFEW_CA_FILE, value: /run/secrets/admin/ca.crt }
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { cpu: 500m, memory: 256Mi }
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: admin, mountPath: /run/secrets/admin }
            - { name: declaration, mountPath: /run/secrets/declaration }
      volumes:
        - name: admin
          projected:
            defaultMode: 256
            sources:
              - secret: { name: {{ include "curfew.secretName" . | quote }}, items: [{ key: root.key, path: root.key }] }
              - secret: { name: {{ include "curfew.caSecretName" . | quote }}, items: [{ key: ca.crt, path: ca.crt }] }
        - name: declaration
          projected:
            defaultMode: 256
            sources:
              - configMap: { name: {{ $name }}-declaration }
              {{- with include "curfew.declarationSecretItems" . }}
              - secret:
                  name: {{ include "curfew.declarationSecretName" $ | quote }}
                  # The command reports a missing entry. Otherwise, the pod would never start.
                  optional: true
                  items: {{- trim . | nindent 20 }}
              {{- end }}
{{- end }}
