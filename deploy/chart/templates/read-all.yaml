{{- if or (eq (toString .Values.readAllSecrets) "true") (and (ne (toString .Values.readAllSecrets) "false") (lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" "fluvial-member")) }}
# Lets the agent read the Secrets and pod logs of all namespaces, so that none has to grant them. Earlier releases allowed
# that under the same name, and an upgrade keeps it until these two objects are deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fluvial-member
  labels: { app.kubernetes.io/part-of: fluvial }
rules:
  - apiGroups: [""]
    resources: [secrets, pods/log]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fluvial-member
  labels: { app.kubernetes.io/part-of: fluvial }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fluvial-member }
subjects:
  - { kind: ServiceAccount, name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
