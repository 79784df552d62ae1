{{/* The image: one reference, or {repository, tag} as in most charts. YAML and --set make a number of a tag such as 1. */}}
{{- define "hub.image" -}}
{{- if kindIs "map" .Values.image -}}
{{- $tag := ternary .Chart.AppVersion .Values.image.tag (has (toString .Values.image.tag) (list "" "<nil>")) -}}
{{- .Values.image.repository | default "fluvial" }}:{{ if kindIs "float64" $tag }}{{ int64 $tag }}{{ else }}{{ $tag }}{{ end }}
{{- else -}}
{{- .Values.image -}}
{{- end -}}
{{- end }}

{{/* Warns of values that no template reads. The schema allows them, because releases that have some must still upgrade. */}}
{{- define "hub.unknownValues" -}}
{{- $known := dict
  "" "image imagePullSecrets replicas publicAddresses names trustDomain separateTeams relayLimit relayLabels extraArgs env service storage snapshots resources priorityClass nodeSelector tolerations podAnnotations affinity podSecurityContext priorityClassName networkPolicy"
  "image" "repository tag"
  "service" "type port nodePort annotations"
  "storage" "size className"
  "snapshots" "claim passwordSecret schedule keep restore resources" -}}
{{- range $section, $names := $known }}
{{- $values := ternary $.Values (get $.Values $section) (eq $section "") }}
{{- if or (eq $section "") (kindIs "map" $values) }}
{{- range $name, $_ := $values }}
{{- if not (has $name (concat (splitList " " $names) (list "global" "enabled"))) }}
WARNING: the value {{ print $section "." $name | trimPrefix "." }} is ignored. Known: {{ replace " " ", " $names }}.
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
