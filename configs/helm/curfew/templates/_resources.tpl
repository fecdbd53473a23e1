{{/*
Converts a Kubernetes quantity, such as 512Mi, 0.5G, or 5e8, to a number.
*/}}
{{- define "curfew.quantity" -}}
{{- $text := toString . | trim -}}
{{- $number := regexFind `^\+?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?` $text -}}
{{- $decimal := dict "n" 1e-9 "u" 1e-6 "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 -}}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 -}}
{{- $factor := get (merge $decimal $binary) (trimPrefix $number $text) -}}
{{- /* Any other text may be a placeholder that a later tool replaces, so it produces no output. */ -}}
{{- if and $number $factor -}}
{{- mulf $number $factor -}}
{{- end -}}
{{- end -}}

{{/*
The container's resources, as JSON. Kubernetes rejects a request above its limit, so a default request is lowered to the
limit.
*/}}
{{- define "curfew.resources" -}}
{{- $resources := .Values.resources | default dict | deepCopy -}}
{{- $requests := $resources.requests | default dict -}}
{{- $limits := $resources.limits | default dict -}}
{{- range $name, $default := dict "cpu" "100m" "memory" "1Gi" -}}
{{- $request := include "curfew.quantity" (get $requests $name) -}}
{{- $limit := include "curfew.quantity" (get $limits $name) -}}
{{- if and $request $limit (gt (float64 $request) (float64 $limit)) -}}
{{- if ne (get $requests $name | toString) $default -}}
{{- fail (printf "resources.requests.%s exceeds resources.limits.%s: lower the request or raise the limit" $name $name) -}}
{{- end -}}
{{- $_ := set $requests $name (get $limits $name) -}}
{{- end -}}
{{- end -}}
{{- toJson $resources -}}
{{- end -}}
