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
    {{- fail (printf "replicas is %d, but the cluster has %s nodes: set replicas=%s, or add nodes as described in docs/run/install.md" $replicas $formed $formed) -}}
  {{- end -}}
{{- end -}}
{{- range include "curfew.volumes" . | fromJsonArray -}}
  {{- if gt (int .) $replicas -}}
    {{- fail (printf "replicas is %d, but the volume data-%s-%d belongs to an additional node: set replicas to the number of nodes in this cluster" $replicas $name (int .)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
