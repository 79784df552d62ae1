# RBAC for the cluster's agent. Node agents have no API permissions.
#
# The agent reads Secrets and pod logs only where a namespace grants that (`fluvial member grants`), or see read-all.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fluvial-operator
  labels: { app.kubernetes.io/part-of: fluvial }
rules:
  # The cluster's own Datasets, and those that the hub places here.
  - apiGroups: [data.fluid.io]
    resources: [datasets]
    verbs: [create, patch, delete, watch]
  # Runtimes and operations are patched to make their Dataset their owner, and to release Fluid's finalizers. Some clusters, such as
  # OpenShift, let only those set an owner who may delete the object.
  - apiGroups: [data.fluid.io]
    resources:
      - alluxioruntimes
      - cacheruntimes
      - efcruntimes
      - goosefsruntimes
      - jindoruntimes
      - juicefsruntimes
      - thinruntimes
      - vineyardruntimes
    verbs: [watch, patch, delete]
  - apiGroups: [fluvial.io]
    resources: [nodecacheruntimes]
    verbs: [watch, patch, delete]
  # Loads are deleted after their TTL. In an adopted cluster, the agent creates DataLoads for Fluid to run.
  - apiGroups: [data.fluid.io]
    resources: [dataloads]
    verbs: [watch, create, patch, delete]
  # Migrations and backups, which the hub runs for the cluster.
  - apiGroups: [data.fluid.io]
    resources: [datamigrates, databackups]
    verbs: [watch, patch, delete]
  # Processes created in the cluster or on the hub, and their Jobs, which a policy below restricts.
  - apiGroups: [data.fluid.io]
    resources: [dataprocesses]
    verbs: [get, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, create, patch, delete]
  # Pods that are starting are watched for a subPath that is new in its source.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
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
      - vineyardruntimes/status
    verbs: [patch]
  - apiGroups: [fluvial.io]
    resources: [nodecacheruntimes/status]
    verbs: [patch]
{{- if .Values.engines }}
  # Kinds that matter only to external engines.
  - apiGroups: [data.fluid.io]
    resources: [thinruntimeprofiles, cacheruntimeclasses]
    verbs: [watch]
{{- end }}
  # Also to find the Secrets that migrations use and, when uninstalling, the unused CRDs.
  - apiGroups: [data.fluid.io, fluvial.io]
    resources: ["*"]
    verbs: [list]
  # To record events, and to tell why the pod of a process or an exporter does not start.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list]
  # To give a script's pod the resources that its namespace demands.
  - apiGroups: [""]
    resources: [resourcequotas, limitranges]
    verbs: [list]
  # The Datasets' volumes and claims; the last policy below excludes all others.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, create, patch, delete]
  # To authorize sidecars: a pod may read the dataset that a claim in its namespace is bound to.
  - apiGroups: [""]
    resources: [persistentvolumes, persistentvolumeclaims]
    verbs: [get]
  # A dataset from the hub appears only in a namespace that exists.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Data locality: node labels and their configuration.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [webhook-plugins]
    verbs: [list, watch]
  # To authenticate node agents and sidecars when they join.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  # Exporter pods for `pvc://` sources and targets, which a policy below restricts.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [create, patch, delete]
  # The installation's own objects: to set their owner, and to uninstall when the cluster is removed.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [fluvial-pods]
    verbs: [patch, delete]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers]
    resourceNames: [csi.fluvial.io]
    verbs: [patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: [fluvial-operator, fluvial-member, fluvial-kueue, fluvial-view, fluvial-edit]
    verbs: [get, patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: [fluvial-operator, fluvial-member, fluvial-kueue]
    verbs: [patch, delete]
  # The agent deletes only CRDs without objects. The last policy below also requires that Fluvial installed them.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [get]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [delete]
    resourceNames:
      - alluxioruntimes.data.fluid.io
      - cacheruntimeclasses.data.fluid.io
      - cacheruntimes.data.fluid.io
      - databackups.data.fluid.io
      - dataloads.data.fluid.io
      - datamigrates.data.fluid.io
      - dataprocesses.data.fluid.io
      - datasets.data.fluid.io
      - efcruntimes.data.fluid.io
      - goosefsruntimes.data.fluid.io
      - jindoruntimes.data.fluid.io
      - juicefsruntimes.data.fluid.io
      - thinruntimeprofiles.data.fluid.io
      - thinruntimes.data.fluid.io
      - vineyardruntimes.data.fluid.io
      - nodecacheruntimes.fluvial.io
      # Kinds of the hub, which earlier releases defined in clusters too.
      - backuprepositories.fluvial.io
      - cachelocations.fluvial.io
      - clusters.fluvial.io
      - dataflows.fluvial.io
      - datarestores.fluvial.io
      - datasetmounts.fluvial.io
      - identityproviders.fluvial.io
      - jointokens.fluvial.io
      - links.fluvial.io
      - placements.fluvial.io
      - quotas.fluvial.io
      - sourcehooks.fluvial.io
      - storages.fluvial.io
      - users.fluvial.io
      - usertokens.fluvial.io
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fluvial-operator
  labels: { app.kubernetes.io/part-of: fluvial }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fluvial-operator }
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
# The agent's identity, and the nodes' join settings.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [fluvial-member]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [fluvial-member]
    verbs: [patch]
  # To uninstall when the cluster is removed. What the agent needs to the end, it makes a dependent of its ClusterRole.
  - apiGroups: [""]
    resources: [secrets, configmaps, services, serviceaccounts, resourcequotas]
    resourceNames: [fluvial-member, fluvial-member-public, fluvial-node, fluvial-proxy, fluvial-critical-pods]
    verbs: [delete]
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [fluvial-node]
    verbs: [delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    resourceNames: [fluvial-member]
    verbs: [delete]
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [fluvial-member]
    verbs: [patch]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    resourceNames: [fluvial-member]
    verbs: [patch, delete]
{{- if .Values.engines }}
  # The pods of external engines, and the Services and ConfigMaps of CacheRuntimeClasses.
  - apiGroups: [""]
    resources: [pods]
    verbs: [watch, create, delete, deletecollection]
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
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
# Restricts the agent's Deployments in other namespaces to one unprivileged program that mounts claims and has no
# Secrets. The agent cannot change this policy. After `fluvial member join` it is deleted with the agent's role;
# otherwise by `helm uninstall`, or by you.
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
    # When it uninstalls itself, the agent sets the owner of its own Deployment.
    - name: not-an-owner
      expression: >-
        request.operation != "UPDATE" || request.namespace != {{ .Release.Namespace | quote }} || request.name != "fluvial-member"
        || object.spec != oldObject.spec || object.metadata.labels != oldObject.metadata.labels
  variables:
    - { name: pod, expression: object.spec.template.spec }
    - name: receives
      expression: '"fluvial.io/receiver" in object.spec.template.metadata.labels'
    - name: keepsOwners
      expression: >-
        has(namespaceObject.metadata.annotations) && "fluvial.io/keep-owners" in namespaceObject.metadata.annotations
        && namespaceObject.metadata.annotations["fluvial.io/keep-owners"] == "true"
    # What root needs to read the files of all users, to write them, and to set their owners.
    - name: capabilities
      expression: >-
        ["DAC_OVERRIDE"] + (variables.receives ? ["FOWNER", "FSETID"] : []) + (variables.receives && variables.keepsOwners ? ["CHOWN"] : [])
  validations:
    - message: the agent changes no Deployment but its own
      expression: >-
        request.operation == "CREATE" || has(oldObject.metadata.labels) && "fluvial.io/claims-of" in oldObject.metadata.labels
    - message: the agent may run only its own image, without privileges
      expression: >-
        request.operation == "DELETE" || !has(variables.pod.initContainers) && variables.pod.containers.all(c, c.image == {{ include "fluvial.image" . | quote }}
        && has(c.securityContext) && has(c.securityContext.allowPrivilegeEscalation) && !c.securityContext.allowPrivilegeEscalation
        && has(c.securityContext.capabilities) && has(c.securityContext.capabilities.drop) && "ALL" in c.securityContext.capabilities.drop
        && (!has(c.securityContext.capabilities.add) || c.securityContext.capabilities.add.all(a, a in variables.capabilities)))
    - message: the pods of the agent may not access their host or the API server
      expression: >-
        request.operation == "DELETE" || !(has(variables.pod.hostNetwork) && variables.pod.hostNetwork)
        && !(has(variables.pod.hostPID) && variables.pod.hostPID) && !(has(variables.pod.hostIPC) && variables.pod.hostIPC)
        && has(variables.pod.automountServiceAccountToken) && !variables.pod.automountServiceAccountToken
    - message: the pods of the agent read claims, and see no Secret
      expression: >-
        request.operation == "DELETE" || variables.pod.containers.all(c, !has(c.envFrom)
        && (!has(c.env) || c.env.all(e, !has(e.valueFrom) || has(e.valueFrom.fieldRef))))
        && variables.pod.volumes.all(v, has(v.emptyDir)
        || has(v.persistentVolumeClaim) && (variables.receives || has(v.persistentVolumeClaim.readOnly) && v.persistentVolumeClaim.readOnly)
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
# Users who create processes may lack permission to create pods, so their Jobs get no access to the host. Nor may
# the agent reach Secrets through a Job, unless the namespace has granted it jobs: the permission to read logs.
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
    - name: needsNoGrant
      expression: >-
        (!has(variables.pod.serviceAccountName) || variables.pod.serviceAccountName in ["", "default"])
        && variables.containers.all(c, (!has(c.envFrom) || c.envFrom.all(e, !has(e.secretRef)))
        && (!has(c.env) || c.env.all(e, !has(e.valueFrom) || !has(e.valueFrom.secretKeyRef))))
        && (!has(variables.pod.volumes) || variables.pod.volumes.all(v, has(v.emptyDir) || has(v.persistentVolumeClaim)
        || has(v.configMap) || has(v.downwardAPI) || has(v.ephemeral) || has(v.nfs)
        || has(v.projected) && (!has(v.projected.sources) || v.projected.sources.all(s, !has(s.secret)))))
  validations:
    - message: the pods of a DataProcess may not access their host
      expression: >-
        !(has(variables.pod.hostNetwork) && variables.pod.hostNetwork) && !(has(variables.pod.hostPID) && variables.pod.hostPID)
        && !(has(variables.pod.hostIPC) && variables.pod.hostIPC)
        && (!has(variables.pod.volumes) || variables.pod.volumes.all(v, !has(v.hostPath)))
    - message: the containers of a DataProcess have no privileges
      expression: >-
        variables.containers.all(c, !has(c.securityContext) || !(has(c.securityContext.privileged) && c.securityContext.privileged)
        && !(has(c.securityContext.capabilities) && has(c.securityContext.capabilities.add)))
    - message: >-
        a DataProcess that uses a Secret, a service account or a volume with credentials needs a grant from its
        namespace: see `fluvial member grants --jobs`
      expression: >-
        request.operation != "CREATE" || variables.needsNoGrant
        || authorizer.group("").resource("pods").subresource("log").namespace(request.namespace).check("get").allowed()
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fluvial-processes
  labels: { app.kubernetes.io/part-of: fluvial }
spec: { policyName: fluvial-processes, validationActions: [Deny] }
---
# The agent may create volumes only for its own driver, and may not change other volumes, claims, Jobs or CRDs.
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
      - { apiGroups: [apiextensions.k8s.io], apiVersions: [v1], resources: [customresourcedefinitions], operations: [DELETE] }
  matchConditions:
    - name: by-the-agent
      expression: >-
        request.userInfo.username == "system:serviceaccount:" + {{ .Release.Namespace | quote }} + ":fluvial-member"
  variables:
    - name: label
      expression: >-
        "app.kubernetes.io/" + (request.resource.resource == "customresourcedefinitions" ? "part-of" : "managed-by")
  validations:
    - messageExpression: '"the agent changes only objects with the label " + variables.label + "=fluvial"'
      expression: >-
        request.operation == "CREATE" || has(oldObject.metadata.labels) && variables.label in oldObject.metadata.labels
        && oldObject.metadata.labels[variables.label] == "fluvial"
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
---
# The agent may set the owner of its service account, but not give itself another cloud identity or token.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: fluvial-account
  labels: { app.kubernetes.io/part-of: fluvial }
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [serviceaccounts], operations: [UPDATE] }
  matchConditions:
    - name: by-the-agent
      expression: >-
        request.userInfo.username == "system:serviceaccount:" + {{ .Release.Namespace | quote }} + ":fluvial-member"
  validations:
    - message: the agent changes only the owner of its service account
      expression: >-
        object.metadata.?annotations == oldObject.metadata.?annotations && object.metadata.?labels == oldObject.metadata.?labels
        && object.?secrets == oldObject.?secrets && object.?imagePullSecrets == oldObject.?imagePullSecrets
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: fluvial-account
  labels: { app.kubernetes.io/part-of: fluvial }
spec: { policyName: fluvial-account, validationActions: [Deny] }
