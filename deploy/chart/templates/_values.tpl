{{/* The image: one reference, or {repository, tag} as in most charts. YAML and --set make a number of a tag such as 1. */}}
{{- define "fluvial.image" -}}
{{- if kindIs "map" .Values.image -}}
{{- $tag := ternary .Chart.AppVersion .Values.image.tag (has (toString .Values.image.tag) (list "" "<nil>")) -}}
{{- .Values.image.repository | default "fluvial" }}:{{ if kindIs "float64" $tag }}{{ int64 $tag }}{{ else }}{{ $tag }}{{ end }}
{{- else -}}
{{- .Values.image -}}
{{- end -}}
{{- end }}

{{/* The data directory of the cluster's agent. */}}
{{- define "fluvial.dataVolume" -}}
{{- if (default dict .Values.storage).size -}}
{ name: data, persistentVolumeClaim: { claimName: fluvial-member } }
{{- else -}}
{ name: data, emptyDir: {} }
{{- end -}}
{{- end }}

{{/* Warns of values that no template reads. The schema allows them, because releases that have some must still upgrade. */}}
{{- define "fluvial.unknownValues" -}}
{{- $known := dict
  "" "hub token hubPin clusterName image imagePullSecrets readAllSecrets kubelet tier folder local adopt kueue s3Url publicAddress publicAnnotations engines priorityClass cpuRequest memoryRequest limits serviceAccount podLabels resources priorityClassName env nodeSelector tolerations affinity architectures node helperPods httpsProxy noProxy networkPolicy storage"
  "storage" "size className"
  "node" "nodeSelector tolerations affinity resources"
  "helperPods" "resources env imagePullSecrets nodeSelector tolerations affinity priorityClassName"
  "image" "repository tag"
  "serviceAccount" "annotations" -}}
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
