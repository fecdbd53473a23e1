{{- /*
The data on the volumes is useless without its cluster secret, so the chart creates one only after confirming that there
is neither a Secret nor a cluster.
*/ -}}
{{- $name := include "curfew.secretName" . -}}
{{- $secret := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "curfew.name" .) -}}
  {{- range .spec.template.spec.volumes -}}
    {{- if and (eq .name "keys") (ne .secret.secretName $name) -}}
      {{- $used := lookup "v1" "Secret" $.Release.Namespace .secret.secretName -}}
      {{- if and $used (not (deepEqual $used.data $secret.data)) -}}
        {{- fail (printf "the nodes use the Secret %s, and %s is not a copy of it: set existingSecret=%[1]s" .secret.secretName $name) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if $secret -}}
  {{- range list "cluster.secret" "root.key" -}}
    {{- if not (get ($secret.data | default dict) .) -}}
      {{- fail (printf "the Secret %s has no %s: add it as described in values.yaml" $name .) -}}
    {{- end -}}
  {{- end -}}
{{- else if not .Values.existingSecret -}}
  {{- /* A server always returns a list, even if it has no items. Without a server, the result is empty. */ -}}
  {{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") -}}
    {{- fail "without a connection to Kubernetes, as in `helm template` and Argo CD, the chart cannot check whether a cluster secret exists: create a Secret as described in values.yaml, and set existingSecret" -}}
  {{- end -}}
  {{- if or .Release.IsUpgrade (include "curfew.volumes" . | fromJsonArray) -}}
    {{- fail (printf "the Secret %s is missing, and a new one could not decrypt this cluster's data: restore it, or set existingSecret. To start a new cluster and keep these volumes, install the chart in another namespace" $name) -}}
  {{- end -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  {{- with .Values.commonLabels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
  annotations:
    # A hook is not part of the release, so uninstalling keeps this Secret and a rollback doesn't undo changes to it.
    helm.sh/hook: pre-install
stringData:
  cluster.secret: {{ randAlphaNum 48 | quote }}
  root.key: {{ randAlphaNum 48 | quote }}
{{- end }}
