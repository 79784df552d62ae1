# Mounts s3://BUCKET/PREFIX with rclone, as a source of the native cache.
# Options of the mount: endpoint and region; from a Secret, access_key_id and secret_access_key.
#
# Files are written from start to end, and are in the bucket once they are closed; appends and seeks fail. With the
# runtime's fuse.options {vfs-cache-mode: writes} they work, but rclone then uploads a file only after it is closed.
apiVersion: data.fluid.io/v1alpha1
kind: ThinRuntimeProfile
metadata:
  name: rclone
spec:
  fileSystemType: fuse.rclone
  fuse:
    image: rclone/rclone
    imageTag: "1.73"
    command:
      - /bin/sh
      - -ec
      - |
        export RCLONE_S3_ACCESS_KEY_ID="$MOUNT_OPTION_ACCESS_KEY_ID"
        export RCLONE_S3_SECRET_ACCESS_KEY="$MOUNT_OPTION_SECRET_ACCESS_KEY"
        remote=:s3:${MOUNT_SOURCE#*://}
        set -- --config=/dev/null --s3-provider=Other --s3-endpoint="${MOUNT_OPTION_ENDPOINT:?}" --s3-region="$MOUNT_OPTION_REGION"
        # rclone would mount a missing bucket as an empty directory.
        if ! error=$(rclone lsf "${remote%/}/.fluvial-probe/" --retries=1 --low-level-retries=2 "$@" 2>&1); then
          echo "cannot list $MOUNT_SOURCE, check the bucket and the keys: $(echo "$error" | tail -n 1)" >&2 && exit 1
        fi
        case ,$MOUNT_OPTIONS, in
          *,vfs-cache-mode=writes,*)
            set -- "$@" --vfs-cache-mode=writes --vfs-write-back=0s --cache-dir="$ENGINE_CACHE_DIR" \
              --vfs-cache-max-size="${ENGINE_CACHE_BYTES}B" ;;
        esac
        exec rclone mount "$remote" "$MOUNT_POINT" "$@" --read-only="$MOUNT_READ_ONLY" --dir-cache-time=1s --use-server-modtime
