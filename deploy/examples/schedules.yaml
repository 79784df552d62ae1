# Keeps a directory that exists on every node cached. One load rescans and prefetches it every two minutes; the other
# runs whenever the source changes. `kubectl get dataloads` shows both, with their runs. On Kubernetes, change the path
# to one below /var/lib/fluvial/local. The cluster of `just cluster` has /var/lib/fluvial/local/licenses.
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata:
  name: licenses
spec:
  mounts:
    - mountPoint: file:///usr/share/common-licenses
      name: licenses
      path: /
---
# Caches it in every cluster.
apiVersion: fluvial.io/v1alpha1
kind: Placement
metadata:
  name: licenses
spec:
  datasets: { names: [licenses] }
---
apiVersion: data.fluid.io/v1alpha1
kind: DataLoad
metadata:
  name: licenses-often
spec:
  dataset: { name: licenses, namespace: default }
  loadMetadata: true
  policy: Cron
  schedule: "*/2 * * * *"
---
apiVersion: data.fluid.io/v1alpha1
kind: DataLoad
metadata:
  name: licenses-changed
spec:
  dataset: { name: licenses, namespace: default }
  policy: OnEvent
  trigger:
    events: [{ event: SourceChanged }]
