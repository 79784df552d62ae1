# The roles of `fluvial multicluster` on the hub. Bind its user only to those of the tasks that it runs.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "fluvial:dispatch" }
rules:
  - { apiGroups: [fluvial.io], resources: [clusters, storages, links, cachelocations], verbs: [list] }
  - { apiGroups: [data.fluid.io], resources: [datasets], verbs: [get] }
---
# For --place. A RoleBinding limits it to one namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "fluvial:place" }
rules:
  - { apiGroups: [fluvial.io], resources: [placements], verbs: [get, create, delete] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "fluvial:publish-profiles" }
rules:
  - { apiGroups: [fluvial.io], resources: [clusters], verbs: [list] }
---
# Without `delete`, Clusters whose profiles are gone stay, with a warning.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: "fluvial:import-profiles" }
rules:
  - { apiGroups: [fluvial.io], resources: [clusters], verbs: [list, create, patch, delete] }
