# Runs JindoCache 6 for JindoRuntimes. The Dataset has one mount: oss://, s3://, cos:// or obs://.
# Its options: fs.SCHEME.endpoint and fs.s3.region; from a Secret, fs.SCHEME.accessKeyId and fs.SCHEME.accessKeySecret.
# Unlike in Fluid, JindoCache has fixed cache policies and needs a master.
# Written from Fluid 1.0's chart, and NEVER RUN AGAINST THE REAL SERVERS. Replace registry.invalid with the images' registry.
apiVersion: data.fluid.io/v1alpha1
kind: CacheRuntimeClass
metadata:
  name: jindo
fileSystemType: fuse.jindo-fuse
topology:
  master:
    executionEntries:
      mountUFS:
        command:
          - /bin/sh
          - -ec
          - |
            answer=$(jindocache -mount / "$MOUNT_SOURCE") || echo "$answer" | grep 'already exists'
            jindocache -refreshCacheSet -path /cacheset.xml
      reportSummary:
        command:
          - /bin/sh
          - -c
          - |
            jindocache -report | awk '
              { unit = $NF; sub(/^[0-9.]+/, "", unit); bytes = $NF * 1024 ^ (index("BKMGTP", substr(unit, 1, 1)) - 1) }
              /Used .*Capacity:/ { used += bytes; found = 1 }
              /Total .*Capacity:/ { total += bytes }
              END { if (!found) exit 1; printf "{\"cached\": %.0f, \"cacheCapacity\": %.0f}", used, total }'
    template:
      spec:
        containers:
          - name: master
            image: registry.invalid/smartdata:6.2.0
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
                  printf '%s\n' "$1 = $2"
                }
                case $MOUNT_SOURCE in
                  *[\<\>\&]*) fail "the mount point must not contain <, > or &" ;;
                  oss://* | s3://* | cos://* | obs://*) scheme=${MOUNT_SOURCE%%:*} ;;
                  *) fail "JindoCache needs exactly one mount: oss://, s3://, cos:// or obs://" ;;
                esac
                option() { printenv "$(echo "MOUNT_OPTION_FS_${scheme}_$1" | tr a-z A-Z)"; }
                store() {
                  for name in endpoint accessKeyId accessKeySecret; do put "$1.$scheme.$name" "$(option $name)"; done
                  if [ "$scheme" = s3 ]; then put "$1.s3.region" "${MOUNT_OPTION_FS_S3_REGION:-us-east-1}"; fi
                }
                section() { echo "[$1]"; printf '%s\n' "$ENGINE_OPTIONS" | sed 's/=/ = /'; }
                common() { echo "[$1]"; put logger.consolelogger true; put logger.dir /tmp/jindo; put default.credential.provider none; }
                port=${ENGINE_ADDRESS##*:}
                case $FLUID_RUNTIME_COMPONENT_TYPE in master) worker_port=$((port + 1)) ;; worker) worker_port=$port ;; *) worker_port=$((port - 1)) ;; esac
                client() {
                  common common
                  section "$1"
                  put fs.xengine jindocache
                  put fs.jindocache.request.user root
                  put fs.jindocache.tmp.data.dir /tmp
                  put fs.jindocache.namespace.rpc.address "$ENGINE_MASTER_ADDRESS"
                  put fs.jindocache.storage.rpc.port $worker_port
                  store fs
                }
                client jindosdk >jindosdk.cfg
                {
                  common jindocache-common
                  store jindocache
                  section jindocache-server
                  put namespace.cluster.id local
                  put namespace.backend.type rocksdb
                  put namespace.rpc.port "${ENGINE_MASTER_ADDRESS##*:}"
                  put namespace.meta-dir "$ENGINE_CACHE_DIR/server"
                  section jindocache-worker
                  put storage.cluster.id local
                  put storage.rpc.port $worker_port
                  put storage.data-dirs "$ENGINE_CACHE_DIR/data"
                  put storage.data-dirs.capacities $((ENGINE_CACHE_BYTES >> 20))m
                  client jindocache-client
                } >jindocache.cfg
                cat >cacheset.xml <<END
                <cachesets><cacheset>
                  <name>dataset</name><path>$MOUNT_SOURCE</path><cacheStrategy>DISTRIBUTED</cacheStrategy>
                  <metaPolicy><type>ALWAYS</type></metaPolicy><readPolicy>CACHE_ASIDE</readPolicy><writePolicy>WRITE_AROUND</writePolicy>
                  <readCacheReplica>1</readCacheReplica><writeCacheReplica>1</writeCacheReplica>
                </cacheset></cachesets>
                END
                mkdir -p "$ENGINE_CACHE_DIR/server" "$ENGINE_CACHE_DIR/data"
                export CLIENT_NAMESPACE_RPC_ADDRESS="$ENGINE_MASTER_ADDRESS" STORAGE_NAMESPACE_RPC_ADDRESS="$ENGINE_MASTER_ADDRESS"
                export STORAGE_ADDRESS="${ENGINE_ADDRESS%:*}" STORAGE_DATA_PATH="$ENGINE_CACHE_DIR/data"
                export NAMESPACE_BACKEND_RAFT_HOSTNAME="${ENGINE_MASTER_ADDRESS%:*}" FLUID_FUSE_MOUNTPOINT="$FLUID_RUNTIME_MOUNT_PATH"
                [ "$FLUID_RUNTIME_COMPONENT_TYPE" = client ] || exec ./entrypoint.sh "$FLUID_RUNTIME_COMPONENT_TYPE"
                if "$MOUNT_READ_ONLY"; then set -- -oro; fi
                exec ./entrypoint.sh "$@" -oauto_cache -ono_symlink -ometrics_port=0
  worker:
    template:
      spec:
        containers:
          - name: worker
            image: registry.invalid/smartdata:6.2.0
            command: *start
  client:
    template:
      spec:
        containers:
          - name: client
            image: registry.invalid/jindo-fuse:6.2.0
            command: *start
