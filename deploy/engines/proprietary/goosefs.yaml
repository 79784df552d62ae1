# Runs GooseFS 1.2 for GooseFSRuntimes. The Dataset has one mount, cosn://BUCKET/PREFIX.
# Its options: fs.cosn.bucket.region; from a Secret, fs.cosn.userinfo.secretId and fs.cosn.userinfo.secretKey.
# Unlike in Fluid, GooseFS has no job service.
# Written from Fluid 1.0's chart, and NEVER RUN AGAINST THE REAL SERVERS. Replace registry.invalid with the images' registry.
apiVersion: data.fluid.io/v1alpha1
kind: CacheRuntimeClass
metadata:
  name: goosefs
fileSystemType: fuse.goosefs-fuse
topology:
  master:
    executionEntries:
      reportSummary:
        command:
          - /bin/sh
          - -c
          - |
            goosefs fsadmin report summary | awk '
              { unit = $NF; sub(/^[0-9.]+/, "", unit); bytes = $NF * 1024 ^ (index("BKMGTP", substr(unit, 1, 1)) - 1) }
              /Used .*Capacity:/ { used += bytes; found = 1 }
              /Total .*Capacity:/ { total += bytes }
              END { if (!found) exit 1; printf "{\"cached\": %.0f, \"cacheCapacity\": %.0f}", used, total }'
    template:
      spec:
        containers:
          - name: master
            image: registry.invalid/goosefs:v1.2.0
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
                put() {
                  case $2 in "" | *[![:graph:]]*) fail "the mount's value for $1 is missing or contains white space" ;; esac
                  printf '%s\n' "goosefs.$1=$2"
                }
                case $MOUNT_SOURCE in cosn://*) ;; *) fail "GooseFS needs exactly one mount: cosn://BUCKET/PREFIX" ;; esac
                role=$FLUID_RUNTIME_COMPONENT_TYPE host=${ENGINE_ADDRESS%:*} port=${ENGINE_ADDRESS##*:} root=master.mount.table.root
                # A file rather than GOOSEFS_JAVA_OPTS, which would put the keys on the JVM's command line.
                {
                  printf '%s\n' "$ENGINE_OPTIONS"
                  put master.hostname "${ENGINE_MASTER_ADDRESS%:*}"
                  put master.rpc.port "${ENGINE_MASTER_ADDRESS##*:}"
                  put user.hostname "$host"
                  put user.short.circuit.enabled false
                  put user.file.writetype.default CACHE_THROUGH
                  put fuse.jnifuse.enabled true
                  case $role in
                    master)
                      put master.web.port $((port + 3))
                      put master.journal.type UFS
                      put master.journal.folder "$ENGINE_CACHE_DIR/journal"
                      put $root.ufs "$MOUNT_SOURCE"
                      put $root.readonly "$MOUNT_READ_ONLY"
                      put $root.option.fs.cosn.impl org.apache.hadoop.fs.CosFileSystem
                      put $root.option.fs.AbstractFileSystem.cosn.impl org.apache.hadoop.fs.CosN
                      put $root.option.fs.cosn.bucket.region "$MOUNT_OPTION_FS_COSN_BUCKET_REGION"
                      put $root.option.fs.cosn.userinfo.secretId "$MOUNT_OPTION_FS_COSN_USERINFO_SECRETID"
                      put $root.option.fs.cosn.userinfo.secretKey "$MOUNT_OPTION_FS_COSN_USERINFO_SECRETKEY" ;;
                    worker)
                      put worker.hostname "$host"
                      put worker.rpc.port "$port"
                      put worker.web.port $((port + 3))
                      put worker.tieredstore.level0.alias SSD
                      put worker.tieredstore.level0.dirs.mediumtype SSD
                      put worker.tieredstore.level0.dirs.path "$ENGINE_CACHE_DIR/data"
                      put worker.tieredstore.level0.dirs.quota "$ENGINE_CACHE_BYTES" ;;
                  esac
                } >opt/goosefs/conf/goosefs-site.properties
                mkdir -p "$ENGINE_CACHE_DIR/journal" "$ENGINE_CACHE_DIR/data"
                if [ "$role" = master ] && [ ! -e "$ENGINE_CACHE_DIR/formatted" ]; then
                  goosefs formatJournal
                  : >"$ENGINE_CACHE_DIR/formatted"
                fi
                [ "$role" = client ] || exec ./entrypoint.sh "$role-only" --no-format
                if "$MOUNT_READ_ONLY"; then mode=ro; else mode=rw; fi
                export MOUNT_POINT="$FLUID_RUNTIME_MOUNT_PATH"
                exec ./entrypoint.sh fuse --fuse-opts=$mode,direct_io
  worker:
    template:
      spec:
        containers:
          - name: worker
            image: registry.invalid/goosefs:v1.2.0
            command: *start
  client:
    template:
      spec:
        containers:
          - name: client
            image: registry.invalid/goosefs-fuse:v1.2.0
            command: *start
