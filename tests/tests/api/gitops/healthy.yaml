# An object of each kind that has readiness, most of them before what they refer to. FOLDER is the test's.
apiVersion: fluvial.io/v1alpha1
kind: DataFlow
metadata: {name: prepare, namespace: default}
spec:
  steps:
  - name: count
    kind: DataProcess
    spec: {dataset: {name: set, mountPath: FOLDER/flow}, processor: {script: {command: [sh], source: "true"}}}
---
apiVersion: fluvial.io/v1alpha1
kind: Placement
metadata: {name: near, namespace: default}
spec: {datasets: {names: [set]}, clusters: {names: [a], tolerations: []}, pinned: false}
---
apiVersion: data.fluid.io/v1alpha1
kind: DataMigrate
metadata: {name: copy, namespace: default}
spec: {from: {dataset: {name: set}}, to: {storage: {name: disk}}}
---
apiVersion: data.fluid.io/v1alpha1
kind: DataLoad
metadata: {name: nightly, namespace: default}
spec: {dataset: {name: set}, policy: Cron, schedule: "0 3 29 2 *"}
---
apiVersion: fluvial.io/v1alpha1
kind: NodeCacheRuntime
metadata: {name: set, namespace: default}
spec: {replicas: 1}
---
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata: {name: set, namespace: default}
spec:
  mounts: [{mountPoint: "file://FOLDER/source", name: data, readOnly: false}]
---
apiVersion: fluvial.io/v1alpha1
kind: DatasetMount
metadata: {name: here, namespace: default}
spec: {dataset: set, cluster: a, directory: FOLDER/mount}
---
apiVersion: fluvial.io/v1alpha1
kind: Storage
metadata: {name: disk}
spec: {cluster: a, uri: "file://FOLDER/disk", capacityBytes: 10Ti, pricePerGbMonth: 1}
---
apiVersion: v1
kind: Secret
metadata: {name: password, namespace: default}
data: {password: c2VjcmV0}
---
apiVersion: fluvial.io/v1alpha1
kind: BackupRepository
metadata: {name: vault}
spec: {cluster: a, uri: "file://FOLDER/vault", create: true, passwordSecretRef: {name: password, key: password}}
---
apiVersion: fluvial.io/v1alpha1
kind: Quota
metadata: {name: limits, namespace: default}
spec: {objects: {datasets: 10}}
---
apiVersion: fluvial.io/v1alpha1
kind: Link
metadata: {name: wan}
spec: {from: a, to: b, bandwidthBytesPerSecond: 100Mi}
