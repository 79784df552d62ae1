# A Dataset that nobody took over.
apiVersion: v1
kind: PersistentVolume
metadata: { name: default-late, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  capacity: { storage: 100Pi }
  storageClassName: fluid
  claimRef: { namespace: default, name: late }
  csi: { driver: fuse.csi.fluid.io, volumeHandle: default-late }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { namespace: default, name: late, annotations: { CreatedBy: fluid } }
spec:
  accessModes: [ReadOnlyMany]
  resources: { requests: { storage: 100Pi } }
  storageClassName: fluid
  volumeName: default-late
---
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata: { name: late, finalizers: [fluid-dataset-controller-finalizer] }
spec: { mounts: [{ mountPoint: "local://FOLDER", name: all }] }
---
apiVersion: data.fluid.io/v1alpha1
kind: AlluxioRuntime
metadata: { name: late, finalizers: [alluxio-runtime-controller-finalizer] }
