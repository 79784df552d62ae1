# Mounts s3://BUCKET/PREFIX with s3fs, as a source of the native cache.
# Options of the mount: endpoint and region; from a Secret, access_key_id and secret_access_key.
apiVersion: data.fluid.io/v1alpha1
kind: ThinRuntimeProfile
metadata:
  name: s3fs
spec:
  fileSystemType: fuse.s3fs
  fuse:
    image: efrecon/s3fs
    imageTag: "1.95"
    command:
      - /bin/sh
      - -ec
      - |
        export AWS_ACCESS_KEY_ID="${MOUNT_OPTION_ACCESS_KEY_ID:?}"
        export AWS_SECRET_ACCESS_KEY="${MOUNT_OPTION_SECRET_ACCESS_KEY:?}"
        export AWSACCESSKEYID="$AWS_ACCESS_KEY_ID" AWSSECRETACCESSKEY="$AWS_SECRET_ACCESS_KEY"
        location=${MOUNT_SOURCE#*://}
        location=${location%/}/
        # A comma would let a Dataset add options of its own.
        case $location$MOUNT_OPTION_ENDPOINT$MOUNT_OPTION_REGION in
          -* | *,*) echo "the mount point, endpoint and region must not contain a comma" >&2 && exit 1 ;;
        esac
        options=use_path_request_style,umask=0022,stat_cache_expire=1,endpoint=${MOUNT_OPTION_REGION:-us-east-1}
        if "$MOUNT_READ_ONLY"; then options=$options,ro; fi
        exec s3fs "${location%%/*}:/${location#*/}" "$MOUNT_POINT" -f -o "$options,url=${MOUNT_OPTION_ENDPOINT:?}"
