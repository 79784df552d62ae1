# Each task gets only its own rights.
apiVersion: v1
kind: ServiceAccount
metadata: { name: {{ .Release.Name | quote }}, namespace: {{ .Release.Namespace | quote }} }
{{- $name := printf "%s-%s" .Release.Namespace .Release.Name | quote }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" .Release.Name "namespace" .Release.Namespace) | toJson }}
{{- if .Values.dispatcher.enabled }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: {{ $name }} }
rules:
  - { apiGroups: [kueue.x-k8s.io], resources: [admissionchecks, workloads], verbs: [list, watch] }
  - { apiGroups: [kueue.x-k8s.io], resources: [multikueueclusters, multikueueconfigs], verbs: [list] }
  - { apiGroups: [kueue.x-k8s.io], resources: [workloads/status], verbs: [patch] }
  - { apiGroups: [events.k8s.io], resources: [events], verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: {{ $name }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }} }
subjects: {{ $subjects }}
{{- end }}
{{- range append .Values.profiles.import .Values.profiles.publish | compact | uniq }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: {{ $name }}, namespace: {{ . | quote }} }
rules:
  - { apiGroups: [multicluster.x-k8s.io], resources: [clusterprofiles], verbs: [list] }
  {{- if eq . $.Values.profiles.publish }}
  - { apiGroups: [multicluster.x-k8s.io], resources: [clusterprofiles], verbs: [create, patch, delete] }
  - { apiGroups: [multicluster.x-k8s.io], resources: [clusterprofiles/status], verbs: [patch] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: {{ $name }}, namespace: {{ . | quote }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: {{ $subjects }}
{{- end }}
