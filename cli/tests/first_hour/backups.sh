# Backups and restores with only folders and URIs. restic judges what is written.
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  cat refusal
  grep -qF -- "$1" refusal
}
judge() { restic --no-cache --password-file password --repo "$@"; }
names() { fluvial get "$1" -o name | wc -l; }
mkdir -p doc/sub doc/empty other taken .aws
echo one >doc/a
echo two >doc/sub/b
echo three >other/c
echo mine >taken/notes
touch -d 2021-03-04 doc/sub/b
echo ' correct horse' >password
password=(--password file:password)
bucket=s3:$AWS_ENDPOINT_URL/archive/vault

# A dry run and mistakes leave nothing.
fluvial backup ./doc --to ./vault "${password[@]}" --dry-run | grep 'Would back up'
test ! -e vault
refused --password fluvial backup ./doc --to ./vault
refused 'is not empty' fluvial backup ./doc --to ./taken "${password[@]}"
refused 'is not empty' fluvial backup ./doc --to s3://raw/photos "${password[@]}"
refused overlaps fluvial backup ./doc --to ./doc/vault "${password[@]}"
test "$(ls taken)" = notes
test "$(names backuprepositories) $(names datasets)" = '0 0'

# A repeat needs no password, and a wrong one replaces no right one.
fluvial backup ./doc --to s3://archive/vault "${password[@]}"
refused 'password is wrong' fluvial backup ./doc --to s3://archive/vault --password guess
echo changed >doc/a
fluvial backup ./doc --repository s3://archive/vault
test "$(names backuprepositories) $(names datasets)" = '1 1'
test "$(judge "$bucket" list snapshots | wc -l)" = 2
judge "$bucket" check --read-data
judge "$bucket" restore latest --target by-restic
diff -r doc by-restic/default/doc
test "$(date -r by-restic/default/doc/sub +%F)" = 2021-03-04
test "$(date -r by-restic/default/doc/empty +%Y)" != 1970
fluvial repository check s3://archive/vault "${password[@]}"
refused 'password is wrong' fluvial repository check s3://archive/vault --password guess
refused 'the keys of its sync' fluvial restore s3://raw/photos/lost --profile offsite

# A bucket goes into a folder, beside a second source. A repository that has gone is not made again.
fluvial backup s3://raw/photos --to ./vault "${password[@]}"
fluvial backup ./other --to ./vault
judge vault dump latest /default/other/c | grep three
mv vault unmounted
refused 'is gone' fluvial backup ./other --to ./vault
mv unmounted vault

# A schedule is made once, and a sync of its folder does not change what it saves.
nightly=(fluvial backup ./doc --to s3://archive/vault --exclude sub --schedule '0 2 1 1 *' --name nightly)
"${nightly[@]}"
"${nightly[@]}" | grep 'does this already'
fluvial sync ./doc --to ./copies/doc
fluvial get dataset doc -o json | grep '"sub"'

# A new machine has only the URI, the password and a profile.
fluvial down
rm -r .local/share/fluvial
printf '[profile offsite]\nendpoint_url = %s\naws_access_key_id = %s\naws_secret_access_key = %s\n' \
  "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >.aws/config
unset AWS_ENDPOINT_URL AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
offsite=("${password[@]}" --profile offsite)
fluvial repository snapshots s3://archive/vault "${offsite[@]}" | tee listed
test "$(grep -c default/doc listed)" = 2
fluvial restore s3://archive/vault --to ./newest "${offsite[@]}"
diff -r doc newest
fluvial restore s3://archive/vault --to ./first --snapshot "$(awk 'END { print $1 }' listed)" --path a --profile offsite
test "$(cat first/*)" = one
if fluvial restore s3://archive/vault --to ./taken "${offsite[@]}"; then exit 1; fi
test "$(ls taken)" = notes
refused 'no repository' fluvial restore ./doc/empty --to ./nothing "${password[@]}"
refused '--from default/photos' fluvial restore ./vault --to s3://archive/photos "${offsite[@]}"
fluvial restore ./vault --from photos --to s3://archive/photos "${offsite[@]}"
if fluvial restore ./vault --from other --to s3://archive/photos "${offsite[@]}"; then exit 1; fi

# A repository with a name takes the profile too, and its URI then means it.
fluvial repository create kept --uri s3://archive/kept --keep-last 1 "${offsite[@]}"
fluvial backup ./other --to kept
fluvial backup ./other --to s3://archive/kept --profile offsite
test "$(fluvial repository snapshots kept | grep -c default/other)" = 1

# A read-only top directory stays so.
chmod 555 other
fluvial sync ./other --to ./copies/other
test "$(stat -c %a copies/other)" = 555
chmod 755 other copies/other
