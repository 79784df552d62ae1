# Copies from S3 to R2, GCS and Azure. Each line that begins with GUIDE is replaced with an example of the guide to cloud
# accounts, and is followed by the mistakes that the clouds' own guides invite.
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  cat refusal
  grep -qF -- "$1" refusal
}
# No metadata service is asked.
export AWS_EC2_METADATA_DISABLED=true NO_GCE_CHECK=true AZURE_TOKEN_CREDENTIALS=dev
mkdir .aws bin gcs
mkfifo addresses
python3 "$STAND_INS" "$R2_URL" "$BLOB_URL" "$BLOB_SAS" gcs >addresses &
read -r STAND_IN_R2 STAND_IN_GCS STAND_IN_AZURE <addresses
printf '[default]\nendpoint_url = %s\naws_access_key_id = %s\naws_secret_access_key = %s\n' "$S3_URL" "$S3_KEY" "$S3_SECRET" >.aws/config
export AWS_REGION=eu-west-1

aws() {
  if [ "$2" = set ]; then
    echo "$3 = $4"
  else
    printf '[profile %s]\nregion = auto\naws_access_key_id = %s\naws_secret_access_key = %s\n' "$3" "$R2_KEY" "$R2_SECRET"
  fi >>.aws/config
}
GUIDE_R2
refused '--option target.endpoint=… --option target.profile=…' \
  fluvial sync s3://raw/photos --to s3://archive/flags --profile r2 --endpoint-url "$STAND_IN_R2"
keys=(--secret-option "target.access_key_id=$R2_KEY" --secret-option "target.secret_access_key=$R2_SECRET")
refused "includes the name of the bucket; use $STAND_IN_R2" \
  fluvial sync s3://raw/photos --to s3://archive/keys "${keys[@]}" --option "target.endpoint=$STAND_IN_R2/archive" --dry-run
fluvial sync s3://raw/photos --to s3://archive/keys "${keys[@]}" --option "target.endpoint=$STAND_IN_R2"

export STORAGE_EMULATOR_HOST=$STAND_IN_GCS
log_in() { # REFRESH_TOKEN
  mkdir -p .config/gcloud
  printf '{"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "%s", "token_uri": "%s"}' \
    "$1" "$STAND_IN_GCS/token" >.config/gcloud/application_default_credentials.json
}
gcloud() { if [ "$1" = auth ]; then log_in valid; fi; }
log_in ended
refused 'gcloud auth application-default login' fluvial sync s3://raw/photos --to gs://archive/photos
GUIDE_GCS
fluvial sync s3://raw/photos --to ./expected
diff -r expected gcs/photos

cat >bin/az <<'END'
#!/bin/sh
if [ "$1 $2" = "account get-access-token" ]; then
  echo '{"accessToken": "valid", "tokenType": "Bearer", "expires_on": 4000000000}'
fi
END
chmod +x bin/az
export PATH=$HOME/bin:$PATH
refused 'set the option `account_name`' fluvial sync s3://raw/photos --to az://container/photos
export AZURE_STORAGE_SERVICE_ENDPOINT=$STAND_IN_AZURE
GUIDE_AZURE
AZURE_STORAGE_CONNECTION_STRING="BlobEndpoint=$BLOB_URL;AccountName=devstoreaccount1;AccountKey=$BLOB_KEY" \
  fluvial sync s3://raw/photos --to az://container/with-key
