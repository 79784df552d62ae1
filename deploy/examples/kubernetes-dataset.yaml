# A dataset whose source is a web server in the cluster, and a pod that reads it through the claim of the same name.
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata:
  name: poems
spec:
  mounts:
    - mountPoint: http://poems.default.svc/ # s3://, oss://, gs://, azblob://, webhdfs:// and others do as well
      name: poems
      path: /
---
# The native cache. Fluid's runtime kinds work too (docs/guides/engines.md).
apiVersion: fluvial.io/v1alpha1
kind: NodeCacheRuntime
metadata:
  name: poems
spec: {}
---
apiVersion: v1
kind: Pod
metadata:
  name: reader
spec:
  restartPolicy: Never
  containers:
    - name: reader
      image: docker.io/local/busybox:1 # imported by `just cluster`; elsewhere, use any busybox image
      command: [cat, /data/tiger.txt]
      volumeMounts:
        - { name: data, mountPath: /data }
  volumes:
    - name: data
      persistentVolumeClaim: { claimName: poems }
---
# The web server.
apiVersion: v1
kind: ConfigMap
metadata:
  name: poems
data:
  index.html: <a href="tiger.txt">tiger.txt</a>
  tiger.txt: |
    Tyger Tyger, burning bright,
    In the forests of the night;
    What immortal hand or eye,
    Could frame thy fearful symmetry?
---
apiVersion: v1
kind: Pod
metadata:
  name: poems
  labels: { app: poems }
spec:
  containers:
    - name: web
      image: docker.io/local/busybox:1
      command: [httpd, -f, -h, /www]
      volumeMounts:
        - { name: www, mountPath: /www }
  volumes:
    - name: www
      configMap: { name: poems }
---
apiVersion: v1
kind: Service
metadata:
  name: poems
spec:
  selector: { app: poems }
  ports: [{ port: 80 }]
