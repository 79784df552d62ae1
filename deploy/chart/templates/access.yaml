# What the agent of the cluster may do. Its nodes may do nothing at all with the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fluvial-member
  labels: { app.kubernetes.io/part-of: fluvial }
rules:
  # Datasets of the cluster, and those that the hub brings.
  - apiGroups: [data.fluid.io]
    resources: [datasets]
    verbs: [create, patch, delete, watch]
  # Runtimes and operations are patched to make their Dataset their owner.
  - apiGroups: [data.fluid.io]
    resources:
      - alluxioruntimes
      - cacheruntimes
      - efcruntimes
      - goosefsruntimes
      - jindoruntimes
      - juicefsruntimes
      - thinruntimes
    verbs: [watch, patch]
  - apiGroups: [fluvial.io]
    resources: [nodecacheruntimes]
    verbs: [watch, patch]
  # Loads, which go when their time is over. Where Fluid serves the Datasets it is asked for those of the hub.
  - apiGroups: [data.fluid.io]
    resources: [dataloads]
    verbs: [watch, create, patch, delete]
  # Migrations and backups, which the hub does as well.
  - apiGroups: [data.fluid.io]
    resources: [datamigrates, databackups]
    verbs: [watch, patch, delete]
  # Processes, of the cluster's users and of the hub's, and the Jobs that run them. What those may be is said by a policy below.
  - apiGroups: [data.fluid.io]
    resources: [dataprocesses]
    verbs: [get, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [data.fluid.io]
    resources:
      - databackups/status
      - dataloads/status
      - datamigrates/status
      - dataprocesses/status
      - datasets/status
      - alluxioruntimes/status
      - cacheruntimes/status
      - efcruntimes/status
      - goosefsruntimes/status
      - jindoruntimes/status
      - juicefsruntimes/status
      - thinruntimes/status
    verbs: [patch]
  - apiGroups: [fluvial.io]
    resources: [nodecacheruntimes/status]
    verbs: [patch]
{{- if .Values.engines }}
  # Kinds that matter only to external engines.
  - apiGroups: [data.fluid.io]
    resources: [thinruntimeprofiles, cacheruntimeclasses, vineyardruntimes]
    verbs: [watch]
  - apiGroups: [data.fluid.io]
    resources: [vineyardruntimes, vineyardruntimes/status]
    verbs: [patch]
{{- end }}
  # Also to see which Secrets migrations use, and, at the end, which kinds nobody uses any more.
  - apiGroups: [data.fluid.io, fluvial.io]
    resources: ["*"]
    verbs: [list]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
  # Their volumes and claims, and no others: see the last policy below.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, create, patch, delete]
  # Which dataset a pod may read by itself: what a claim of its namespace is bound to.
  - apiGroups: [""]
    resources: [persistentvolumes, persistentvolumeclaims]
    verbs: [get]
  # What opens their sources: a Secret that a Dataset names, by its name.
  - apiGroups: [""]
    resources: [secrets, namespaces]
    verbs: [get]
  # Where data is near: labels of nodes, and what counts.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [webhook-plugins]
    verbs: [list, watch]
  # Whose token a pod shows that joins: a node's, or that of one which reads by itself.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  # Pods that give PersistentVolumeClaims to read, of which Datasets are made (`pvc://`). What they may be is said by the policy below.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [create, patch, delete]
  # The agent's own objects: to belong to its namespace, and to go with the cluster's membership.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [fluvial-pods]
    verbs: [patch, delete]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers]
    resourceNames: [csi.fluvial.io]
    verbs: [patch]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    resourceNames: [fluvial-member]
    verbs: [patch]
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [{{ .Release.Namespace | quote }}]
    verbs: [delete]
  # Only those with the label `app.kubernetes.io/part-of: fluvial`, and only if there is no object of them.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [get, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fluvial-member
  labels: { app.kubernetes.io/part-of: fluvial }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fluvial-member }
subjects:
  - { kind: ServiceAccount, name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
---
# Some clusters admit pods of a system priority class only in namespaces that have a quota for it.
apiVersion: v1
kind: ResourceQuota
metadata: { name: fluvial-critical-pods, namespace: {{ .Release.Namespace | quote }} }
spec:
  hard: { pods: 100k }
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical] }
---
# Its identity, and what its nodes are told.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
rules:
  - apiGroups: [""]
    resources: [secrets, configmaps]
    resourceNames: [fluvial-member]
    verbs: [patch]
{{- if .Values.engines }}
  # The pods of external engines, and the Services and ConfigMaps of CacheRuntimeClasses.
  - apiGroups: [""]
    resources: [pods]
    verbs: [watch, create, delete, deletecollection]
  - apiGroups: [""]
    resources: [services, configmaps]
    verbs: [create, patch, deletecollection]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: fluvial-member }
subjects:
  - { kind: ServiceAccount, name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
---
# What the agent may have run in other namespaces: one program, without any privilege, that reads claims and sees no Secret. The agent
# has no rights to change this. `fluvial member join` has it go with the agent's namespace; who applies it otherwise deletes it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: fluvial-member
  labels: { app.kubernetes.io/part-of: fluvial }
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [CREATE, UPDATE, DELETE] }
  matchConditions:
    - name: by-the-agent
      expression: >-
        request.userInfo.username == "system:serviceaccount:" + {{ .Release.Namespace | quote }} + ":fluvial-member"
  variables:
    - { name: pod, expression: object.spec.template.spec }
  validations:
    - message: the agent changes no Deployment but its own
      expression: >-
        request.operation == "CREATE" || has(oldObject.metadata.labels) && "fluvial.io/claims-of" in oldObject.metadata.labels
    - message: the agent may have its own image run, without privileges, and nothing else
      expression: >-
        request.operation == "DELETE" || !has(variables.pod.initContainers) && variables.pod.containers.all(c, c.image == {{ .Values.image | quote }}
        && has(c.securityContext) && has(c.securityContext.allowPrivilegeEscalation) && !c.securityContext.allowPrivilegeEscalation
        && has(c.securityContext.capabilities) && has(c.securityContext.capabilities.drop) && "ALL" in c.securityContext.capabilities.drop
        && !has(c.securityContext.capabilities.add))
    - message: the pods of the agent have nothing of their machine, and no rights at the API server
      expression: >-
        request.operation == "DELETE" || !(has(variables.pod.hostNetwork) && variables.pod.hostNetwork)
        && !(has(variables.pod.hostPID) && variables.pod.hostPID) && !(has(variables.pod.hostIPC) && variables.pod.hostIPC)
        && has(variables.pod.automountServiceAccountToken) && !variables.pod.automountServiceAccountToken
    - message: the pods of the agent read claims, and see no Secret
      expression: >-
        request.operation == "DELETE" || variables.pod.containers.all(c, !has(c.envFrom)
        && (!has(c.env) || c.env.all(e, !has(e.valueFrom) || has(e.valueFrom.fieldRef))))
        && variables.pod.volumes.all(v, has(v.emptyDir)
        || has(v.persistentVolumeClaim) && has(v.persistentVolumeClaim.readOnly) && v.persistentVolumeClaim.readOnly
        || has(v.projected) && v.projected.sources.all(s, has(s.downwardAPI)
        || has(s.serviceAccountToken) && has(s.serviceAccountToken.audience) && s.serviceAccountToken.audience == "fluvial.io"))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fluvial-member
  labels: { app.kubernetes.io/part-of: fluvial }
spec: { policyName: fluvial-member, validationActions: [Deny] }
---
# Whose processes the agent runs need not have the right to make pods: nothing of them reaches the machine.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: fluvial-processes
  labels: { app.kubernetes.io/part-of: fluvial }
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE, UPDATE] }
  matchConditions:
    - name: by-the-agent
      expression: >-
        request.userInfo.username == "system:serviceaccount:" + {{ .Release.Namespace | quote }} + ":fluvial-member"
  variables:
    - { name: pod, expression: object.spec.template.spec }
    - name: containers
      expression: "variables.pod.containers + (has(variables.pod.initContainers) ? variables.pod.initContainers : [])"
  validations:
    - message: the pods of a DataProcess have nothing of their machine
      expression: >-
        !(has(variables.pod.hostNetwork) && variables.pod.hostNetwork) && !(has(variables.pod.hostPID) && variables.pod.hostPID)
        && !(has(variables.pod.hostIPC) && variables.pod.hostIPC)
        && (!has(variables.pod.volumes) || variables.pod.volumes.all(v, !has(v.hostPath)))
    - message: the containers of a DataProcess have no privileges
      expression: >-
        variables.containers.all(c, !has(c.securityContext) || !(has(c.securityContext.privileged) && c.securityContext.privileged)
        && !(has(c.securityContext.capabilities) && has(c.securityContext.capabilities.add)))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fluvial-processes
  labels: { app.kubernetes.io/part-of: fluvial }
spec: { policyName: fluvial-processes, validationActions: [Deny] }
---
# The agent makes volumes of its own driver only, and leaves other people's volumes, claims and Jobs alone.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: fluvial-ownership
  labels: { app.kubernetes.io/part-of: fluvial }
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [persistentvolumes, persistentvolumeclaims], operations: [CREATE, UPDATE, DELETE] }
      - { apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [UPDATE, DELETE] }
  matchConditions:
    - name: by-the-agent
      expression: >-
        request.userInfo.username == "system:serviceaccount:" + {{ .Release.Namespace | quote }} + ":fluvial-member"
  validations:
    - message: the agent changes only objects with the label app.kubernetes.io/managed-by=fluvial
      expression: >-
        request.operation == "CREATE" || has(oldObject.metadata.labels) && "app.kubernetes.io/managed-by" in oldObject.metadata.labels
        && oldObject.metadata.labels["app.kubernetes.io/managed-by"] == "fluvial"
    - message: the agent makes only volumes of the driver csi.fluvial.io
      expression: >-
        request.operation == "DELETE" || request.resource.resource != "persistentvolumes"
        || has(dyn(object.spec).csi) && dyn(object.spec).csi.driver == "csi.fluvial.io"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fluvial-ownership
  labels: { app.kubernetes.io/part-of: fluvial }
spec: { policyName: fluvial-ownership, validationActions: [Deny] }
