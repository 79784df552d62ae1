# Cluster-scoped objects. The agent makes its namespace their owner, so they are deleted with it.
#
# The CSI driver: volumes need no attach step, and the driver itself applies a pod's fsGroup.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.fluvial.io
  labels: { app.kubernetes.io/part-of: fluvial }
spec:
  attachRequired: false
  podInfoOnMount: false
  fsGroupPolicy: None
  volumeLifecycleModes: [Persistent]
---
# The agent fills this in with its certificate. It is created here so that the agent needs no permission to create
# webhooks.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: fluvial-pods
  labels: { app.kubernetes.io/part-of: fluvial }
