{{- $secret := include "curfew.tlsSecretName" . -}}
{{- if and $secret (not .Values.tls.existingSecret) (not (lookup "v1" "Secret" .Release.Namespace $secret)) -}}
{{- $name := include "curfew.name" . -}}
{{- $hosts := list $name (print $name "-nodes") "localhost" -}}
{{- range $host := list $name (print $name "-nodes") (print "*." $name "-nodes") -}}
  {{- range list "" ".svc" ".svc.cluster.local" -}}
    {{- $hosts = append $hosts (print $host "." $.Release.Namespace .) -}}
  {{- end -}}
{{- end -}}
{{- /* The CA's private key is discarded, so it can never issue another certificate. */ -}}
{{- $ca := genCAWithKey (print $name " CA") 3650 (genPrivateKey "ecdsa") -}}
{{- $certificate := genSignedCertWithKey $name (list "127.0.0.1" "::1") $hosts 3650 $ca (genPrivateKey "ecdsa") -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ .Release.Namespace | quote }}
  {{- with .Values.commonLabels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
  annotations:
    # A hook is not part of the release, so this Secret outlives it, like the volumes.
    helm.sh/hook: pre-install,pre-upgrade
type: kubernetes.io/tls
stringData:
  ca.crt: {{ quote $ca.Cert }}
  tls.crt: {{ quote $certificate.Cert }}
  tls.key: {{ quote $certificate.Key }}
{{- end }}
{{- with .Values.tls.ca }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "curfew.caSecretName" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "curfew.labels" $ | nindent 4 }}
data:
  ca.crt: {{ trimPrefix "\ufeff" . | b64enc }}
{{- end }}
