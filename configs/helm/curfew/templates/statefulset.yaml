{{- include "curfew.checkReplicas" . -}}
{{- include "curfew.checkName" . -}}
{{- $selector := include "curfew.selector" . | fromYaml -}}
{{- $repository := required "image.repository is missing: push the image of scripts/image to your registry, and name it here" .Values.image.repository -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "curfew.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "curfew.name" . }}-nodes
  # Node IDs start at 1.
  ordinals: { start: 1 }
  # A node is ready only after all have formed the cluster. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "curfew.addLabels" (list (toYaml $selector) .Values.commonLabels .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with include "curfew.serviceAccountName" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Covers node.shutdown_delay_seconds, the wait for session locks, and up to 10 seconds to stop.
      terminationGracePeriodSeconds: 630
      {{- /* `helm upgrade --reuse-values` from 0.3.0 ignores values.yaml, so both security contexts need a fallback. */}}
      securityContext: {{ with .Values.podSecurityContext }}{{ toJson . }}{{ else }}
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- end }}
      {{- with concat (.Values.image.pullSecrets | default list) (.Values.imagePullSecrets | default list) }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
        {{- end }}
      {{- end }}
      {{- range $field, $value := pick .Values "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ merge (dict "labelSelector" (dict "matchLabels" $selector)) . | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: curfew
          image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: [serve]
          env: {{- include "curfew.environment" . | nindent 12 }}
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
          securityContext: {{ with .Values.securityContext }}{{ toJson . }}{{ else }}
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: keys, mountPath: /run/secrets/keys }
            {{- if .Values.tls.existingSecret }}
            - { name: tls, mountPath: /run/secrets/tls }
            {{- end }}
            {{- if .Values.backup.existingClaim }}
            - { name: backups, mountPath: /backups }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        # 256 is the mode 0400.
        - name: keys
          secret: { secretName: {{ include "curfew.secretName" . | quote }}, defaultMode: 256 }
        {{- with .Values.tls.existingSecret }}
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
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          # Kubernetes rejects any change to this template. That keeps `replicas` from changing even when the chart
          # can't see the cluster, as in a rollback or with Argo CD.
          curfew/replicas: {{ .Values.replicas | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
