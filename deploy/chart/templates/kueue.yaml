# RBAC for the admission check. The agent runs it once Kueue is installed and these rules apply.
{{- if .Values.kueue }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fluvial-kueue
  labels: { app.kubernetes.io/part-of: fluvial }
rules:
  - apiGroups: [kueue.x-k8s.io]
    resources: [admissionchecks, workloads]
    verbs: [list, watch]
  - apiGroups: [kueue.x-k8s.io]
    resources: [admissionchecks/status, workloads/status]
    verbs: [patch]
  # To tell a dataset's claim from other claims.
  - apiGroups: [""]
    resources: [persistentvolumes, persistentvolumeclaims]
    verbs: [get]
  - apiGroups: [data.fluid.io]
    resources: [dataloads]
    verbs: [create]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fluvial-kueue
  labels: { app.kubernetes.io/part-of: fluvial }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fluvial-kueue }
subjects:
  - { kind: ServiceAccount, name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
