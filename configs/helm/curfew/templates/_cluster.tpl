{{/* The numbers of the pods that have a volume, as a JSON list. Empty without a connection to Kubernetes. */}}
{{- define "curfew.volumes" -}}
{{- $prefix := printf "data-%s-" (include "curfew.name" .) -}}
{{- $numbers := list -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
  {{- if regexMatch (printf "^%s[0-9]+$" $prefix) .metadata.name -}}
    {{- $numbers = append $numbers (trimPrefix $prefix .metadata.name | atoi) -}}
  {{- end -}}
{{- end -}}
{{- toJson $numbers -}}
{{- end -}}

{{/* The volume claim template records this number, and Kubernetes doesn't allow that template to change. */}}
{{- define "curfew.initialReplicas" -}}
{{- $replicas := .Values.initialReplicas | default .Values.replicas -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "curfew.name" .) -}}
  {{- $replicas = dig "metadata" "annotations" "curfew/replicas" $replicas (first .spec.volumeClaimTemplates) -}}
{{- end -}}
{{- $replicas -}}
{{- end -}}

{{- define "curfew.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .Values.storage.size }} }
{{- end -}}

{{- define "curfew.podChecksum" -}}
{{ include "curfew.nodePod" . | fromYaml | toJson | sha256sum }}
{{- end -}}

{{/* Deleted pods remain voters if they are killed before they hand over, so the remaining pods must be a majority and stay up. */}}
{{- define "curfew.checkReplicas" -}}
{{- $name := include "curfew.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $current := dig "spec" "replicas" 0 $set | int -}}
{{- if and (eq $replicas 1) (gt (include "curfew.initialReplicas" . | int) 1) -}}
  {{- fail "scaling down to one node would lose the quorum: set replicas to at least 3" -}}
{{- else if ge $current (mul 2 $replicas) -}}
  {{- fail (printf "scaling from %d nodes to %d would lose the quorum: keep more than half of the nodes in each upgrade" $current $replicas) -}}
{{- else if and (gt $current $replicas) (ne (dig "metadata" "annotations" "curfew/pod-checksum" "" $set) (include "curfew.podChecksum" .)) -}}
  {{- fail (printf "restarting pods while scaling down could lose the quorum: upgrade with replicas=%d first, and then change only replicas" $current) -}}
{{- else if not (or $current (include "curfew.isRecovering" .)) -}}
  {{- range include "curfew.volumes" . | fromJsonArray -}}
    {{- if ge (int .) (mul 2 $replicas) -}}
      {{- fail (printf "replicas is %d, but the volume data-%s-%d belongs to an additional node: set replicas to the number of nodes in this cluster, or delete the claim if that node was removed" $replicas $name (int .)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Renamed pods would get empty volumes and form a new cluster. */}}
{{- define "curfew.checkName" -}}
{{- $name := include "curfew.name" . -}}
{{- if and .Release.IsUpgrade (not (include "curfew.volumes" . | fromJsonArray)) (not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) -}}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
    {{- $release := dig "metadata" "labels" "app.kubernetes.io/instance" "" . -}}
    {{- if and (eq $release $.Release.Name) (eq (first .spec.template.spec.containers).name "curfew") -}}
      {{- fail (printf "renaming %s to %s would start an empty cluster: restore nameOverride and fullnameOverride" .metadata.name $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
