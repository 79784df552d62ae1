# A cache engine in YAML alone: the master caches a bucket and serves it by WebDAV, and each client mounts the master.
apiVersion: data.fluid.io/v1alpha1
kind: CacheRuntimeClass
metadata:
  name: webdav
fileSystemType: fuse.rclone
topology:
  master:
    executionEntries:
      # Like Fluid's sample, it always succeeds. With the option `gate`, it has mounted nothing until that file exists.
      mountUFS:
        command:
          - sh
          - -c
          - >-
            gate=${ENGINE_OPTIONS#gate=};
            if [ -z "$gate" ] || [ -e "$gate" ]; then echo '{"mounted": ["/"]}';
            else echo >>"$gate.calls"; echo '{"mounted": []}'; fi
      reportSummary:
        command:
          - sh
          - -c
          - >-
            find "$ENGINE_CACHE_DIR" -path '*/vfs/*' -type f -printf '%s\n' |
            awk '{ sum += $1 } END { printf "{\"cached\": %d}", sum }'
    template:
      spec:
        containers:
          - name: master
            command:
              - sh
              - -c
              - >-
                RCLONE_S3_ACCESS_KEY_ID=$MOUNT_OPTION_ACCESS_KEY_ID
                RCLONE_S3_SECRET_ACCESS_KEY=$MOUNT_OPTION_SECRET_ACCESS_KEY
                exec rclone serve webdav ":s3:${MOUNT_SOURCE#*://}" --s3-provider=Other --s3-endpoint="$MOUNT_OPTION_ENDPOINT"
                --addr="$ENGINE_ADDRESS" --read-only --vfs-cache-mode=full --cache-dir="$ENGINE_CACHE_DIR"
  client:
    template:
      spec:
        containers:
          - name: client
            command: [sh, -c, 'exec rclone mount :webdav: "$0" --read-only --webdav-url="http://$ENGINE_MASTER_ADDRESS"']
            args: ["$(FLUID_RUNTIME_MOUNT_PATH)"]
