# Mounts juicefs:///PATH of an existing JuiceFS volume without its own cache, as a source of the native cache.
# Options of the mount: metaurl (Redis, PostgreSQL, MySQL, TiKV or etcd, as SCHEME://USER:@HOST/DB); from a Secret, password.
apiVersion: data.fluid.io/v1alpha1
kind: ThinRuntimeProfile
metadata:
  name: juicefs
spec:
  fileSystemType: fuse.juicefs
  fuse:
    image: juicedata/mount
    imageTag: "ce-v1.3.0"
    command:
      - /bin/sh
      - -ec
      - |
        case $MOUNT_OPTION_METAURL in
          *://*:?*@*) echo "put the password of metaurl into the option password" >&2 && exit 1 ;;
          redis://* | rediss://* | postgres://*) ;;
          # Parameters could name files of the node.
          *\?* | mysql://unix* | *@unix*) echo "this metaurl must name a server, without parameters" >&2 && exit 1 ;;
          mysql://* | tikv://* | etcd://*) ;;
          *) echo "metaurl must begin with redis://, rediss://, postgres://, mysql://, tikv:// or etcd://" >&2 && exit 1 ;;
        esac
        export META_PASSWORD="$MOUNT_OPTION_PASSWORD" AWS_EC2_METADATA_DISABLED=true
        exec juicefs --no-agent mount --no-usage-report --no-syslog --prefix-internal --hide-internal --cache-size=0 \
          --metrics=127.0.0.1:0 --read-only --subdir="/${MOUNT_SOURCE#juicefs://}" "$MOUNT_OPTION_METAURL" "$MOUNT_POINT"
