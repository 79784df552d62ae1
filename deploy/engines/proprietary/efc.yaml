# Runs EFC for EFCRuntimes. The Dataset has one mount: nfs://HOST:/PATH or cpfs://HOST:/share/PATH.
# EFC reports no cached bytes, each of its clients has its own session manager, and scaling restarts them.
# Written from Fluid 1.0's chart, and NEVER RUN AGAINST THE REAL SERVERS. Replace registry.invalid with the images' registry.
apiVersion: data.fluid.io/v1alpha1
kind: CacheRuntimeClass
metadata:
  name: efc
fileSystemType: fuse.aliyun-alinas-efc
topology:
  master:
    template:
      spec:
        containers:
          - name: master
            image: registry.invalid/efc-master
            command: &start
              - /bin/sh
              - -ec
              - |
                fail() { echo "$*" >&2; exit 1; }
                cd "${IMAGE_ROOT:-/}"
                [ -x entrypoint.sh ] || fail "this class runs only in the vendor's images"
                if printf %s "$ENGINE_OPTIONS" | grep -Evq '^[A-Za-z0-9_.-]+=([0-9]+([.][0-9]+)?[A-Za-z]{0,3}|true|false)$'; then
                  fail "a runtime's properties must be numbers, sizes, durations, true or false"
                fi
                case $MOUNT_SOURCE in
                  *[!A-Za-z0-9_.:/-]*) fail "the mount point may contain only letters, digits and _.:/-" ;;
                  nfs://[a-z0-9]*) protocol= ;;
                  cpfs://[a-z0-9]*) protocol=protocol=nfs3, ;;
                  *) fail "EFC needs exactly one mount: nfs://HOST:/PATH or cpfs://HOST:/share/PATH" ;;
                esac
                source=${MOUNT_SOURCE#*://} id=$FLUID_DATASET_NAMESPACE-$FLUID_DATASET_NAME options=
                for option in $ENGINE_OPTIONS; do options=$options$option,; done
                mkdir -p etc/efc var/run/efc
                echo "$ENGINE_WORKER_ADDRESSES" | sed 's/[^,][^,]*/"&"/g; s/.*/{"containerendpoints":[&]}/' >etc/efc/efc-worker-endpoints.json
                case $FLUID_RUNTIME_COMPONENT_TYPE in
                  master)
                    exec ./entrypoint.sh master "${source%/}/" /efc/efc-master "$protocol${options}client_owner=$id-master,assign_uuid=$id-master" ;;
                  worker)
                    size=$((ENGINE_CACHE_BYTES >> 30))
                    [ $size -gt 0 ] || fail "EFC needs a quota of at least 1Gi"
                    exec ./entrypoint.sh worker "${options}cache_media=$ENGINE_CACHE_DIR,server_port=${ENGINE_ADDRESS##*:},cache_capacity_gb=$size" ;;
                  client)
                    cache=g_tier_EnableClusterCache=true,g_tier_EnableClusterCachePrefetch=true
                    exec ./entrypoint.sh fuse "${source%/}/" "$FLUID_RUNTIME_MOUNT_PATH" "$protocol$cache,${options}assign_uuid=$id-fuse" ;;
                esac
  worker:
    template:
      spec:
        containers:
          - name: worker
            image: registry.invalid/efc-worker
            command: *start
  client:
    template:
      spec:
        containers:
          - name: client
            image: registry.invalid/efc-fuse
            command: *start
            volumeMounts: [{ name: sessions, mountPath: /var/run/efc }, { name: shm, mountPath: /dev/shm }]
          - name: session-manager
            image: registry.invalid/efc-fuse
            command: [/entrypoint.sh, sessmgr]
            volumeMounts: [{ name: sessions, mountPath: /var/run/efc }]
        initContainers:
          - name: init-fuse
            image: registry.invalid/init-alifuse
            command: [/entrypoint.sh, init_fuse, "false", none]
            securityContext: { privileged: true }
        volumes: [{ name: sessions, emptyDir: {} }, { name: shm, emptyDir: { medium: Memory } }]
