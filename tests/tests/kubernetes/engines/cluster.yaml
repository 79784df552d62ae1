# A mount program that prints its secret and fails.
apiVersion: data.fluid.io/v1alpha1
kind: ThinRuntimeProfile
metadata: { name: broken }
spec:
  fileSystemType: fuse
  fuse:
    image: docker.io/local/busybox:1
    command: [sh, -ec]
    args:
      - |
        grep -q targetPath /etc/fluid/config.json
        echo "refused `cat /etc/fluid/secrets/store/secret_access_key`"
        exit 3
---
# One that keeps running without mounting.
apiVersion: data.fluid.io/v1alpha1
kind: ThinRuntimeProfile
metadata: { name: stuck }
spec:
  fileSystemType: fuse
  fuse:
    image: docker.io/local/busybox:1
    command: [sh, -c, 'echo "retrying with $MOUNT_OPTION_SECRET_ACCESS_KEY"; trap exit TERM; sleep 10000 & wait']
---
# A master that serves the bucket over WebDAV, and clients that find it by its host name.
apiVersion: data.fluid.io/v1alpha1
kind: CacheRuntimeClass
metadata: { name: gateway }
fileSystemType: fuse.rclone
extraResources:
  configMaps:
    - name: scripts
      data:
        master: |
          export RCLONE_S3_ACCESS_KEY_ID="$MOUNT_OPTION_ACCESS_KEY_ID"
          export RCLONE_S3_SECRET_ACCESS_KEY="$MOUNT_OPTION_SECRET_ACCESS_KEY"
          exec rclone serve webdav ":s3:${MOUNT_SOURCE#*://}" --s3-provider=Other \
            --s3-endpoint="$MOUNT_OPTION_ENDPOINT" --addr="$ENGINE_ADDRESS"
        client: |
          service=${FLUID_RUNTIME_COMPONENT_SVC_NAME%-client}-master
          export RCLONE_WEBDAV_URL="http://${service#svc-}-0.$service:${ENGINE_MASTER_ADDRESS##*:}"
          until rclone lsf :webdav:; do sleep 1; done
          exec rclone mount :webdav: "$FLUID_RUNTIME_MOUNT_PATH"
topology:
  master:
    service: { headless: {} }
    dependencies: &scripts { extraResources: { configMaps: [{ name: scripts, mountPath: /scripts }] } }
    template: &pod
      spec:
        containers:
          - { name: main, image: "docker.io/local/engines:1", command: [sh, /scripts/$(FLUID_RUNTIME_COMPONENT_TYPE)] }
  client: { dependencies: *scripts, template: *pod }
