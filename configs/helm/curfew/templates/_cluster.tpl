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

{{/* Changing the number of pods doesn't change the cluster's membership, so too few pods can cost it its quorum. */}}
{{- define "curfew.checkReplicas" -}}
{{- $name := include "curfew.name" . -}}
{{- $replicas := int .Values.replicas -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $formed := dig "metadata" "annotations" "curfew/replicas" "" (first .spec.volumeClaimTemplates) -}}
  {{- if and $formed (ne (atoi $formed) $replicas) -}}
    {{- fail (printf "replicas is %d, but the cluster has %s nodes: set replicas=%s, or add nodes as described in docs/run/containers.md" $replicas $formed $formed) -}}
  {{- end -}}
{{- end -}}
{{- range include "curfew.volumes" . | fromJsonArray -}}
  {{- if gt (int .) $replicas -}}
    {{- fail (printf "replicas is %d, but the volume data-%s-%d belongs to an additional node: set replicas to the number of nodes in this cluster" $replicas $name (int .)) -}}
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
