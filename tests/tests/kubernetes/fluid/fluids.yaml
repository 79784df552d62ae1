# What Fluid has made for users.yaml.
apiVersion: v1
kind: Namespace
metadata: { name: fluid-system }
---
apiVersion: apps/v1
kind: Deployment
metadata: { namespace: fluid-system, name: dataset-controller }
spec:
  replicas: 0
  selector: { matchLabels: { app: fluid } }
  template: { metadata: { labels: { app: fluid } }, spec: { containers: [{ name: main, image: fluid }] } }
---
apiVersion: v1
kind: Node
metadata:
  name: worker
  labels: { disk: ssd, fluid.io/s-default-set: "true", fluid.io/f-default-set: "true", fluid_exclusive: default_set }
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: default-set, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  capacity: { storage: 100Pi }
  storageClassName: fluid
  claimRef: { namespace: default, name: set }
  csi: { driver: fuse.csi.fluid.io, volumeHandle: default-set }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { namespace: default, name: set, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  resources: { requests: { storage: 100Pi } }
  storageClassName: fluid
  volumeName: default-set
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: team-view, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  capacity: { storage: 100Pi }
  storageClassName: fluid
  claimRef: { namespace: team, name: view }
  csi: { driver: fuse.csi.fluid.io, volumeHandle: team-view }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { namespace: team, name: view, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  resources: { requests: { storage: 100Pi } }
  storageClassName: fluid
  volumeName: team-view
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: by-hand, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  capacity: { storage: 100Pi }
  storageClassName: fluid
  claimRef: { namespace: team, name: other }
  csi: { driver: fuse.csi.fluid.io, volumeHandle: by-hand }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: set-worker
  ownerReferences: [{ apiVersion: data.fluid.io/v1alpha1, kind: AlluxioRuntime, name: set, uid: RUNTIME_UID }]
spec:
  replicas: 0
  selector: { matchLabels: { app: fluid } }
  template: { metadata: { labels: { app: fluid } }, spec: { containers: [{ name: main, image: fluid }] } }
---
apiVersion: data.fluid.io/v1alpha1
kind: ThinRuntime
metadata:
  namespace: team
  name: view
  finalizers: [thin-runtime-controller-finalizer]
  ownerReferences: [{ apiVersion: data.fluid.io/v1alpha1, kind: Dataset, name: view, uid: VIEW_UID }]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: done-loader-job
  ownerReferences: [{ apiVersion: data.fluid.io/v1alpha1, kind: DataLoad, name: done, uid: DONE_UID }]
spec: { suspend: true, template: { spec: { restartPolicy: Never, containers: [{ name: main, image: fluid }] } } }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: nightly-loader-job
  ownerReferences: [{ apiVersion: data.fluid.io/v1alpha1, kind: DataLoad, name: nightly, uid: NIGHTLY_UID }]
spec:
  schedule: "0 3 * * *"
  suspend: true
  jobTemplate:
    spec: { suspend: true, template: { spec: { restartPolicy: Never, containers: [{ name: main, image: fluid }] } } }
