# Each command brings its own server and identity. The files `live` and `trial` are AWS configurations for two servers, each
# with a bucket `data`. BLOB_ACCOUNT is a connection string without its key, which is in BLOB_KEY.
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  cat refusal
  grep -qF -- "$1" refusal
}
setting() { sed -n "s/^$1 = //p" "$2"; }
mkdir site .aws

for server in live trial; do
  printf %s $server >site/index.html
  AWS_CONFIG_FILE=$server fluvial sync ./site --to s3://data/site 2>&1 | tee said
  grep -F "$(setting endpoint_url $server)" said
  sed "s/default/profile $server/" $server >>.aws/config
done

# Two profiles name two places, although the bucket and the prefix are the same.
fluvial sync ./site --to s3://data/both --profile live
fluvial sync s3://data/both --to s3://data/both --option source.profile=live --option target.profile=trial

# Keys in variables are combined with the profile's endpoint, and do not outlive their command.
AWS_PROFILE=live AWS_ACCESS_KEY_ID=$(setting aws_access_key_id live) AWS_SECRET_ACCESS_KEY=$(setting aws_secret_access_key live) \
  fluvial sync ./site --to s3://data/keys
refused --no-sign-request fluvial sync ./site --to s3://data/keys --endpoint-url "$(setting endpoint_url live)"
refused AccessDenied fluvial sync s3://data/keys --to ./unsigned --profile live --no-sign-request
refused 'would have no effect' fluvial sync ./site --to s3://data/keys --profile live --option nonsense=1

# A credential program is run again for each command.
printf '[profile program]\nendpoint_url = %s\ncredential_process = cat %s\n' "$(setting endpoint_url live)" ~/keys >>.aws/config
issue() { printf '{"Version": 1, "AccessKeyId": "%s", "SecretAccessKey": "%s"}' "$(setting aws_access_key_id live)" "$1" >keys; }
issue "$(setting aws_secret_access_key live)"
fluvial sync ./site --to s3://data/keys --profile program
issue wrong
refused SignatureDoesNotMatch fluvial sync ./site --to s3://data/keys --profile program

# The file with the command's keys is not copied.
mkdir project
cp live project/aws-config
echo text >project/notes
AWS_CONFIG_FILE=project/aws-config fluvial sync ./project --to s3://data/project --allow-left-out
fluvial sync s3://data/project --to ./fetched --profile live
test "$(ls fetched)" = notes

# A corrected variable takes effect in the running fleet.
export AZURE_STORAGE_CONNECTION_STRING="$BLOB_ACCOUNT;AccountKey=d3Jvbmc="
refused AZURE_STORAGE_CONNECTION_STRING fluvial sync s3://data/site --to az://container/site --profile live
export AZURE_STORAGE_CONNECTION_STRING="$BLOB_ACCOUNT;AccountKey=$BLOB_KEY"
fluvial sync s3://data/site --to az://container/site --profile live
