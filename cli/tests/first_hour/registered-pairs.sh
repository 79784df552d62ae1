# Pairs that the release b9a6dd1d has registered go on without a new copy. MinIO has raw/photos/cat.jpg and the bucket archive.
# Nobody listens at the proxy, so a command that loses its endpoint reaches no real cloud.
export HTTPS_PROXY=http://127.0.0.1:7442
mkdir -p .aws work/{notes,tax} && cd work
for n in 1 2 3; do echo "$n" | tee "notes/$n" >"tax/$n"; done
cat >~/.aws/config <<END
[profile work]
endpoint_url = $AWS_ENDPOINT_URL
aws_access_key_id = $AWS_ACCESS_KEY_ID
aws_secret_access_key = $AWS_SECRET_ACCESS_KEY
END
sync_all() { # PROGRAM
  "$1" sync ./notes --to ./disk/notes
  "$1" sync s3://raw/photos --to s3://archive/photos
  env -u AWS_ENDPOINT_URL -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY AWS_PROFILE=work "$1" sync ./tax --to s3://raw/tax
}

if [[ $EARLIER ]]; then
  sync_all "$EARLIER"
else
  # The objects as that release left them.
  env -u AWS_ENDPOINT_URL -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY fluvial up --detach --listen 127.0.0.1:7461
  keys=(--option "endpoint=$AWS_ENDPOINT_URL" --secret-option access_key_id=env:AWS_ACCESS_KEY_ID
    --secret-option secret_access_key=env:AWS_SECRET_ACCESS_KEY)
  fluvial dataset create notes --source ./notes --cluster local
  fluvial dataset create tax --source ./tax --cluster local
  fluvial dataset create photos --source s3://raw/photos "${keys[@]}"
  fluvial storage create disk --uri ./disk
  fluvial storage create archive --uri s3://archive "${keys[@]}"
  fluvial storage create raw --uri s3://raw --option credentials=agent --option profile=work
  for pair in notes:disk photos:archive tax:raw; do
    # The labels come last, because that release's claims did not name the source.
    fluvial sync "${pair%:*}" --to "${pair#*:}" --path "${pair%:*}" --wait
    fluvial label dataset "${pair%:*}" fluvial.io/registered=true
    fluvial label storage "${pair#*:}" fluvial.io/registered=true
  done
fi
"${EARLIER:-fluvial}" dataset tag notes first
copies() { fluvial query -o csv 'select dataset, storage, uri from homes order by 1, 2, 3'; }
copies >before
# A fleet with a lower protocol number is restarted by the first command.
[[ $EARLIER ]] || fluvial down

sync_all fluvial 2>&1 | tee said
[[ ! $EARLIER ]] || test "$(grep -c '^note: restarting the local fleet' said)" = 1
test "$(grep -c 'is up to date' said)" = 3
! grep -E 'later syncs|Copied|took over' said || exit 1
copies | diff before -

# The copies still know their files and their tagged versions.
rm notes/1 tax/1
test "$(sync_all fluvial | grep -c '1 removed')" = 2
diff -r notes disk/notes
fluvial dataset cat notes@first:1 | grep -x 1
