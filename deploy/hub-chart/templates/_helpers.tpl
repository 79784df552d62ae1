{{- define "hub.selector" -}}
app.kubernetes.io/name: fluvial-hub
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The metadata of an object whose name is the release's, followed by a suffix: (list $ SUFFIX). */}}
{{- define "hub.metadata" -}}
{{- $chart := first . -}}
name: {{ print $chart.Release.Name (last .) | quote }}
namespace: {{ $chart.Release.Namespace | quote }}
labels:
  {{- include "hub.selector" $chart | nindent 2 }}
{{- end }}

{{/*
OpenShift refuses the default IDs, and assigns some from the namespace's range. The IDs stay if the pods ask for another
security context constraint, or if installed hubs have them, because their files belong to that user.
*/}}
{{- define "hub.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict -}}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name -}}
{{- $user := dig "spec" "template" "spec" "securityContext" "runAsUser" "" $installed | toString -}}
{{- $constraint := get (.Values.podAnnotations | default dict) "openshift.io/required-scc" | default "restricted" -}}
{{- if and (ne $user "65532") (hasPrefix "restricted" $constraint) -}}
{{- range list "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if eq (toString (get $context .)) "65532" }}{{ $context = omit $context . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $context -}}
{{- end }}

{{/* What the pods of the hubs and of the snapshots have in common. */}}
{{- define "hub.pod" -}}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
securityContext: {{ include "hub.podSecurityContext" . }}
nodeSelector: {{ merge (deepCopy (.Values.nodeSelector | default dict)) (dict "kubernetes.io/os" "linux") | toJson }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName | default .Values.priorityClass }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "hub.container" -}}
image: {{ include "hub.image" . | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "hub.snapshotVolumes" -}}
{{- $claim := required "snapshots.claim must name a PersistentVolumeClaim" .Values.snapshots.claim -}}
{{- $secret := required "snapshots.passwordSecret must name a Secret with the key password" .Values.snapshots.passwordSecret -}}
- { name: snapshots, persistentVolumeClaim: { claimName: {{ quote $claim }} } }
- { name: password, secret: { secretName: {{ quote $secret }} } }
{{- end }}
