# Metadata for JuiceFS, which Datasets name by the Service's short name.
apiVersion: v1
kind: Pod
metadata: { name: redis, labels: { app: redis } }
spec:
  containers:
    - { name: main, image: "docker.io/local/engines:1", command: [redis-server, --protected-mode, "no", --save, ""] }
---
apiVersion: v1
kind: Service
metadata: { name: redis }
spec: { selector: { app: redis }, ports: [{ port: 6379 }] }
