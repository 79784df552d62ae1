# Mounts s3://BUCKET/PREFIX with rclone, as a source of the native cache.
# Options of the mount: endpoint and region; from a Secret, access_key_id and secret_access_key.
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
        exec rclone mount ":s3:${MOUNT_SOURCE#*://}" "$MOUNT_POINT" --config=/dev/null --s3-provider=Other \
          --s3-endpoint="${MOUNT_OPTION_ENDPOINT:?}" --s3-region="$MOUNT_OPTION_REGION" \
          --read-only="$MOUNT_READ_ONLY" --dir-cache-time=1s --use-server-modtime
