{{/*
The settings that the chart manages, as YAML. Kubernetes replaces $(POD) and $(POD_INDEX) in each pod.
*/}}
{{- define "curfew.ownSettings" -}}
{{- $name := include "curfew.name" . -}}
{{- $domain := include "curfew.nodesDomain" . -}}
{{- $peers := list -}}
{{- range $id := untilStep 1 (int (add1 .Values.replicas)) 1 -}}
{{- $host := printf "%s-%d.%s" $name $id $domain -}}
{{- $peers = append $peers (printf `{ id = %d, peer = "%s:7402", api = "%s:7400" }` $id $host $host) -}}
{{- end -}}
node.id: $(POD_INDEX)
node.data_dir: /data/curfew-data
{{- /* A stopping pod continues to serve requests until all clients have learned that it is not ready. */}}
node.shutdown_delay_seconds: 10
cluster.peers: {{ printf "[%s]" (join ", " $peers) | quote }}
cluster.issuer: {{ .Values.issuer | default (include "curfew.url" .) | quote }}
cluster.secret_file: /run/secrets/keys/cluster.secret
cluster.root_key_file: /run/secrets/keys/root.key
api.listen: 0.0.0.0:7400
admin.listen: 0.0.0.0:7401
peer.listen: 0.0.0.0:7402
{{- $listeners := list "api" "admin" }}
{{- if .Values.redis.enabled }}
{{- $listeners = append $listeners "redis" }}
redis.listen: 0.0.0.0:7406
redis.advertise: $(POD).{{ $domain }}:7406
sentinel.listen: 0.0.0.0:7407
sentinel.advertise: $(POD).{{ $domain }}:7407
{{- end }}
{{- if .Values.tls.existingSecret }}
{{- range $listeners }}
{{ . }}.certificate_file: /run/secrets/tls/tls.crt
{{ . }}.private_key_file: /run/secrets/tls/tls.key
{{- end }}
{{- else }}
node.tls: true
{{- /* This puts the name of the Service into each certificate. The node takes its own addresses from cluster.peers. */}}
node.advertise: {{ include "curfew.host" . }}
{{- end }}
{{- with .Values.backup }}
{{- if and .bucket .existingClaim }}
{{- fail "backup.bucket and backup.existingClaim are both set: choose one" }}
{{- else if ne (empty .bucket) (empty .existingSecret) }}
{{- fail "backup.bucket and backup.existingSecret must be used together: set both" }}
{{- else if or .bucket .existingClaim }}
backup.directory: {{ .bucket | default "/backups" | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
All settings, as environment variables. A ConfigMap would change for all pods at once, so one wrong setting could keep
every node from starting again. The environment changes one pod at a time.
*/}}
{{- define "curfew.environment" -}}
{{- $settings := include "curfew.ownSettings" . | fromYaml -}}
{{- range $section, $values := .Values.settings -}}
{{- range $key, $value := $values -}}
{{- $setting := print $section "." $key -}}
{{- /* Backups elsewhere would land on the volume of the node, or nowhere. */ -}}
{{- if or (hasKey $settings $setting) (eq $setting "backup.directory") -}}
{{- fail (printf "the chart sets %s itself: remove it from `settings`, and see values.yaml" $setting) -}}
{{- end -}}
{{- $_ := set $settings $setting $value -}}
{{- end -}}
{{- end -}}
{{- if not (hasKey $settings "node.supervised") -}}
{{- $_ := set $settings "node.supervised" true -}}
{{- end -}}
- { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: POD_INDEX, valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } } }
{{- range $setting, $value := $settings }}
- name: CURFEW__{{ $setting | replace "." "__" | upper }}
  {{- /* JSON has a large number without an exponent. */}}
  value: {{ ternary $value (toRawJson $value) (kindIs "string" $value) | quote }}
{{- end }}
{{- range .Values.extraEnv }}
{{- if hasKey $settings (trimPrefix "CURFEW__" .name | replace "__" "." | lower) }}
{{- fail (printf "%s is already set: remove it from extraEnv" .name) }}
{{- end }}
- {{ toJson . }}
{{- end }}
{{- end -}}
