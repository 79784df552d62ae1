# What Fluid's users wrote, with the finalizers that its controllers have added.
apiVersion: v1
kind: Namespace
metadata: { name: team }
---
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata: { name: set, finalizers: [fluid-dataset-controller-finalizer, example.com/keep] }
spec: { mounts: [{ mountPoint: "local://FOLDER", name: all }] }
---
apiVersion: data.fluid.io/v1alpha1
kind: AlluxioRuntime
metadata: { name: set, finalizers: [alluxio-runtime-controller-finalizer] }
spec: { replicas: 1, fuse: { image: mine } }
---
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata: { namespace: team, name: view, finalizers: [fluid-dataset-controller-finalizer] }
spec: { mounts: [{ mountPoint: "dataset://default/set" }] }
---
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata: { name: hadoop, finalizers: [fluid-dataset-controller-finalizer] }
spec: { mounts: [{ mountPoint: "hdfs://namenode:8020/data", name: all }] }
---
apiVersion: data.fluid.io/v1alpha1
kind: AlluxioRuntime
metadata: { name: hadoop, finalizers: [alluxio-runtime-controller-finalizer] }
---
apiVersion: data.fluid.io/v1alpha1
kind: DataLoad
metadata: { name: done, finalizers: [fluid-dataload-controller-finalizer] }
spec: { dataset: { name: set, namespace: default } }
---
apiVersion: data.fluid.io/v1alpha1
kind: DataLoad
metadata: { name: nightly, finalizers: [fluid-dataload-controller-finalizer] }
spec: { dataset: { name: set, namespace: default }, policy: Cron, schedule: "0 3 * * *" }
