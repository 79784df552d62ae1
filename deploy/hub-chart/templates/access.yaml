# The hubs fill this with an administrator's kubeconfig. Whoever can read it administers the fleet.
apiVersion: v1
kind: Secret
metadata:
  {{- include "hub.metadata" (list $ "-admin") | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ print .Release.Name "-admin" | quote }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name | quote }} }
subjects:
  - { kind: ServiceAccount, name: {{ .Release.Name | quote }}, namespace: {{ .Release.Namespace | quote }} }
