{{- if include "curfew.isRecovering" . -}}
{{- $name := include "curfew.name" . -}}
{{- $recovery := .Values.recovery -}}
{{- $survivor := int ($recovery.survivor | default 0) -}}
{{- $volumes := include "curfew.volumes" . | fromJsonArray -}}
{{- $restored := printf "/data/restored-%s-%d" $recovery.id .Release.Revision -}}
{{- $setAside := list "recover" "set-aside" "--data-dir" "/data/curfew-data" -}}
{{- $flags := $recovery.flags | default list -}}
{{- include "curfew.checkRecovery" . -}}

{{- if and (not $survivor) (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-1" $name))) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-1
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "curfew.selector" . | nindent 4 }}
  annotations: {{- include "curfew.recoveryHook" 1 | nindent 4 }}
spec: {{- include "curfew.claimSpec" . | nindent 2 }}
{{- $volumes = append $volumes 1 }}
{{- end }}

{{- /* The volumes change only after this first Job has succeeded. */}}
{{- if $survivor }}
{{ include "curfew.recoveryJob" (list . "recovery" 2 $survivor "" (concat (list "recover" "quorum" "--yes" "--no-next-steps") $flags)) }}
{{- else }}
{{- $source := $recovery.source | default .Values.backup.bucket | default "/backups" }}
{{ include "curfew.recoveryJob" (list . "recovery" 2 1 $restored (concat (list "restore" $source "--yes" "--no-next-steps") (ternary (list) (list "--replace") (not (empty $recovery.source))) $flags)) }}
{{- end }}

{{- range $volumes }}
{{- $arguments := ternary (concat $setAside (list "--replace-with" $restored)) $setAside (and (not $survivor) (eq (int .) 1)) }}
{{- if ne (int .) $survivor }}
{{ include "curfew.recoveryJob" (list $ (printf "aside-%d" (int .)) 3 (int .) "" $arguments) }}
{{- end }}
{{- end }}
---
# This marks the recovery as done. A hook is not part of the release, so the mark outlives rollbacks and reinstalls.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-recovered-{{ $recovery.id }}
  namespace: {{ .Release.Namespace | quote }}
  annotations: {{- include "curfew.recoveryHook" 4 | nindent 4 }}
{{- end }}
