{{/* Non-empty if the values ask for a recovery that has not been done yet. */}}
{{- define "curfew.isRecovering" -}}
{{- with (.Values.recovery).id -}}
  {{- if not (lookup "v1" "ConfigMap" $.Release.Namespace (printf "%s-recovered-%s" (include "curfew.name" $) .)) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "curfew.checkRecovery" -}}
{{- $name := include "curfew.name" . -}}
{{- $recovery := .Values.recovery -}}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") -}}
  {{- fail "without a connection to Kubernetes, as in `helm template` and Argo CD, the chart cannot find the volumes to recover: see docs/run/containers.md" -}}
{{- end -}}
{{- $isRunning := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- $isRunning = or $isRunning (regexMatch (printf "^%s-[0-9]+$" $name) .metadata.name) -}}
{{- end -}}
{{- if $isRunning -}}
  {{- fail (printf "recovery replaces the cluster, so stop it first: kubectl --namespace %s delete statefulset %s --cascade=foreground" .Release.Namespace $name) -}}
{{- end -}}
{{- if $recovery.survivor -}}
  {{- if $recovery.source -}}
    {{- fail "recovery.source and recovery.survivor are both set: choose one" -}}
  {{- else if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-%d" $name (int $recovery.survivor))) -}}
    {{- fail (printf "recovery.survivor is %d, but that pod has no volume" (int $recovery.survivor)) -}}
  {{- end -}}
{{- else if not (or .Values.backup.bucket .Values.backup.existingClaim $recovery.source) -}}
  {{- fail "there is no backup to restore: set backup.bucket or backup.existingClaim, or set recovery.survivor to recover without a backup" -}}
{{- end -}}
{{- end -}}

{{/* The annotations of a step that runs before the nodes are created. Takes its position in the order. */}}
{{- define "curfew.recoveryHook" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: {{ quote . }}
{{- end -}}

{{/*
A Job that runs a command with the volume and the settings of a node. Takes a list: the context, the end of the Job's
name, its position in the order, the pod's number, another data directory or "", and the arguments.
*/}}
{{- define "curfew.recoveryJob" -}}
{{- $root := index . 0 -}}
{{- $name := include "curfew.name" $root -}}
{{- $number := index . 3 -}}
{{- $pod := (include "curfew.nodePod" $root | fromYaml).spec -}}
{{- $container := omit (first $pod.containers) "ports" "startupProbe" "livenessProbe" "readinessProbe" -}}
{{- $replaced := dict "POD" (printf "%s-%d" $name $number) "POD_INDEX" (toString $number) -}}
{{- with index . 4 }}{{ $_ := set $replaced "CURFEW__NODE__DATA_DIR" . }}{{ end -}}
{{- $variables := list -}}
{{- range $container.env -}}
  {{- if hasKey $replaced .name -}}
    {{- $variables = append $variables (dict "name" .name "value" (get $replaced .name)) -}}
  {{- else if ne .name "CURFEW__CLUSTER__VOTERS_FILE" -}}
    {{- $variables = append $variables . -}}
  {{- end -}}
{{- end -}}
{{- $_ := mergeOverwrite $container (dict "args" (index . 5) "env" $variables "terminationMessagePolicy" "FallbackToLogsOnError") -}}
{{- /* Before an installation, the release's own ConfigMap and service account don't exist yet. */ -}}
{{- $_ := set (first $pod.volumes).configMap "optional" true -}}
{{- if not (lookup "v1" "ServiceAccount" $root.Release.Namespace ($pod.serviceAccountName | default "default")) -}}
  {{- $pod = omit $pod "serviceAccountName" -}}
{{- end -}}
{{- $volumes := append $pod.volumes (dict "name" "data" "persistentVolumeClaim" (dict "claimName" (printf "data-%s-%d" $name $number))) -}}
{{- $pod = merge (dict "containers" (list $container) "volumes" $volumes "restartPolicy" "Never") (omit $pod "topologySpreadConstraints" "terminationGracePeriodSeconds") -}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ index . 1 }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "curfew.labels" $root | nindent 4 }}
  annotations:
    {{- include "curfew.recoveryHook" (index . 2) | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  # Kubernetes doesn't delete a volume claim while a finished pod refers to it.
  ttlSecondsAfterFinished: 3600
  backoffLimit: 0
  template:
    metadata:
      {{- $labels := dict "app.kubernetes.io/name" "curfew-recovery" "app.kubernetes.io/instance" $root.Release.Name }}
      labels: {{- include "curfew.addLabels" (list (toYaml $labels) $root.Values.commonLabels $root.Values.podLabels) | nindent 8 }}
      annotations: {{ toJson ($root.Values.podAnnotations | default dict) }}
    spec: {{ toJson $pod }}
{{- end -}}
