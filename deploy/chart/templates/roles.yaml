# Whoever may view, edit or administer a namespace may do the same with its Datasets, runtimes and operations.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fluvial-view
  labels:
    app.kubernetes.io/part-of: fluvial
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [data.fluid.io, fluvial.io]
    resources: ["*"]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fluvial-edit
  labels:
    app.kubernetes.io/part-of: fluvial
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  # Without statuses, and without the profiles and classes that decide what engines run.
  - apiGroups: [data.fluid.io]
    resources:
      - datasets
      - dataloads
      - datamigrates
      - databackups
      - dataprocesses
      - alluxioruntimes
      - cacheruntimes
      - efcruntimes
      - goosefsruntimes
      - jindoruntimes
      - juicefsruntimes
      - thinruntimes
      - vineyardruntimes
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [fluvial.io]
    resources: [nodecacheruntimes]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [data.fluid.io, fluvial.io]
    resources: ["*/scale"]
    verbs: [update, patch]
