{{/* The fields that the pods of the nodes and of the Job have in common. */}}
{{- define "curfew.commonPodFields" -}}
automountServiceAccountToken: false
{{- with include "curfew.serviceAccountName" . }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
securityContext: {{ .Values.podSecurityContext | required "podSecurityContext is missing: don't set it to null, and use --reset-then-reuse-values instead of --reuse-values" | toJson }}
{{- with concat (.Values.image.pullSecrets | default list) (.Values.imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "curfew.commonContainerFields" -}}
{{- $repository := required "image.repository is missing: push the image from 'scripts/build image' to your registry, and name it here" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext: {{ .Values.securityContext | required "securityContext is missing: don't set it to null" | toJson }}
{{- end -}}

{{/* A node's pod. It is the same for every cluster of three or more nodes, so scaling restarts nothing. */}}
{{- define "curfew.nodePod" -}}
{{- $selector := include "curfew.selector" . | fromYaml -}}
{{- $tls := include "curfew.tlsSecretName" . -}}
metadata:
  labels: {{- include "curfew.addLabels" (list (toYaml $selector) .Values.commonLabels .Values.podLabels) | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "curfew.commonPodFields" . | nindent 2 }}
  # Covers node.shutdown_delay_seconds, the wait for session locks, and up to 10 seconds to stop.
  terminationGracePeriodSeconds: 630
  {{- with .Values.affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints:
    {{- range . }}
    - {{ merge (dict "labelSelector" (dict "matchLabels" $selector)) . | toJson }}
    {{- end }}
  {{- end }}
  containers:
    - name: curfew
      {{- include "curfew.commonContainerFields" . | nindent 6 }}
      args: [serve]
      env: {{- include "curfew.environment" . | nindent 8 }}
      {{- with .Values.backup.existingSecret }}
      envFrom:
        - secretRef: { name: {{ quote . }} }
      {{- end }}
      ports:
        - { name: api, containerPort: 7400 }
        - { name: admin, containerPort: 7401 }
        - { name: peer, containerPort: 7402 }
        {{- if .Values.redis.enabled }}
        - { name: redis, containerPort: 7406 }
        - { name: sentinel, containerPort: 7407 }
        {{- end }}
      # The CA issues a node's first certificate only after it is in a cluster, which a pod may wait days for.
      startupProbe:
        httpGet: { path: /livez, port: api, scheme: HTTPS }
        periodSeconds: 2
        failureThreshold: 1000000
      livenessProbe:
        httpGet: { path: /livez, port: api, scheme: HTTPS }
        timeoutSeconds: 5
      readinessProbe:
        httpGet: { path: /readyz, port: api, scheme: HTTPS }
        periodSeconds: 2
      resources: {{ include "curfew.resources" . }}
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: keys, mountPath: /run/secrets/keys }
        - { name: voters, mountPath: /run/curfew }
        {{- if $tls }}
        - { name: tls, mountPath: /run/secrets/tls }
        {{- end }}
        {{- if .Values.backup.existingClaim }}
        - { name: backups, mountPath: /backups }
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - name: voters
      configMap: { name: {{ include "curfew.name" . }}-voters }
    # 256 is the mode 0400.
    - name: keys
      secret: { secretName: {{ include "curfew.secretName" . | quote }}, defaultMode: 256 }
    {{- with $tls }}
    - name: tls
      secret: { secretName: {{ quote . }}, defaultMode: 256 }
    {{- end }}
    {{- with .Values.backup.existingClaim }}
    - name: backups
      persistentVolumeClaim: { claimName: {{ quote . }} }
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
{{- end -}}
