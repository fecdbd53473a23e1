{{/*
The settings that the chart manages, as YAML. Kubernetes replaces $(POD) and $(POD_INDEX) in each pod.
*/}}
{{- define "curfew.ownSettings" -}}
{{- $name := include "curfew.name" . -}}
{{- $domain := include "curfew.nodesDomain" . -}}
{{- $peers := list -}}
{{- $any := ternary "0.0.0.0" "[::]" (not .Values.ipv6) -}}
{{- /* The first three pods form the cluster, and the others join it. */ -}}
{{- range $id := untilStep 1 (int (add1 (min 3 .Values.replicas))) 1 -}}
{{- $host := printf "%s-%d.%s" $name $id $domain -}}
{{- $peers = append $peers (printf `{ id = %d, peer = "%s:7402", api = "%s:7400" }` $id $host $host) -}}
{{- end -}}
node.id: $(POD_INDEX)
node.data_dir: /data/curfew-data
{{- /* A stopping pod continues to serve requests until all clients have learned that it is not ready. */}}
node.shutdown_delay_seconds: 10
cluster.peers: {{ printf "[%s]" (join ", " $peers) | quote }}
{{- if gt (int .Values.replicas) 1 }}
cluster.join: [{{ print $domain ":7402" | quote }}]
cluster.voters_file: /run/curfew/voters
{{- end }}
cluster.issuer: {{ include "curfew.issuer" . | quote }}
cluster.secret_file: /run/secrets/keys/cluster.secret
cluster.root_key_file: /run/secrets/keys/root.key
api.listen: "{{ $any }}:7400"
admin.listen: "{{ $any }}:7401"
peer.listen: "{{ $any }}:7402"
{{- $listeners := list "api" "admin" }}
{{- if .Values.redis.enabled }}
{{- $listeners = append $listeners "redis" }}
redis.listen: "{{ $any }}:7406"
redis.advertise: $(POD).{{ $domain }}:7406
sentinel.listen: "{{ $any }}:7407"
sentinel.advertise: $(POD).{{ $domain }}:7407
{{- end }}
{{- if include "curfew.tlsSecretName" . }}
{{- range $listeners }}
{{ . }}.certificate_file: /run/secrets/tls/tls.crt
{{ . }}.private_key_file: /run/secrets/tls/tls.key
{{- end }}
{{- else }}
node.tls: true
{{- /* This puts the name of the Service into each certificate. */}}
node.advertise: {{ include "curfew.host" . }}
{{- end }}
{{- with .Values.backup }}
{{- if and .bucket .existingClaim }}
{{- fail "backup.bucket and backup.existingClaim are both set: choose one" }}
{{- else if and .existingSecret (not .bucket) }}
{{- fail "backup.existingSecret has no effect without a bucket: set backup.bucket" }}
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
{{- $host := print "$(POD)." (include "curfew.nodesDomain" .) -}}
{{- $defaults := dict "node.supervised" true "api.advertise" (print $host ":7400") "peer.advertise" (print $host ":7402") -}}
{{- /* The inner quotes keep a name that is a number a string. */ -}}
{{- $defaults = merge $defaults (dict "node.host" `"$(POD_HOST)"` "node.zone" `"$(POD_ZONE)"`) -}}
{{- range .Values.extraEnv -}}
{{- $_ := unset $defaults (trimPrefix "CURFEW__" .name | replace "__" "." | lower) -}}
{{- end -}}
{{- range $setting, $value := $defaults -}}
{{- if not (hasKey $settings $setting) -}}
{{- $_ := set $settings $setting $value -}}
{{- end -}}
{{- end -}}
- { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: POD_INDEX, valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } } }
- { name: POD_HOST, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
- { name: POD_ZONE, valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } } }
{{- if eq (include "curfew.tlsSecretName" .) (include "curfew.generatedTlsName" .) }}
- { name: CURFEW_CA_FILE, value: /run/secrets/tls/ca.crt }
{{- end }}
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
