# Dry runs, `ls` and `verify` with folders and URIs. MinIO has raw/photos/cat.jpg and the bucket archive.
count() { fluvial query -o csv "select count(*) from $1" | tail -n 1 | tr -d '\r'; }
says() { # TEXT COMMAND...
  "${@:2}" >said
  grep -F -- "$1" said
}
fails() { # TEXT COMMAND...
  if "${@:2}" >said 2>&1; then exit 1; fi
  cat said
  grep -F -- "$1" said
}
mkdir -p work/a/deep/er && cd work
echo one >a/1 && echo two >a/deep/2 && : >a/deep/er/empty && ln -s 1 a/link
cp -a a b

# None of these leaves a fleet behind.
test "$(fluvial ls ./a | xargs)" = "1 deep/ link"
says '4 equal, 0 different, 0 missing' fluvial verify ./a ./b
says 'Would add 4 files to s3://archive/a' fluvial sync ./a --to ./disk/a --to s3://archive/a --dry-run
test "$(grep -c '^  + deep/2' said)" = 2
test ! -e disk
test ! -e ~/.local/share/fluvial

fluvial sync ./a --to s3://archive/a
stored() { echo "$(count datasets) $(count storages) $(count operations) $(fluvial get secrets -o name | xargs)"; }
registered=$(stored)
test "$(fluvial ls s3://archive/a | xargs)" = "1 deep/ link"
diff <(fluvial dataset ls s3://archive/a -R) <(printf '%s\n' 1 deep/ deep/2 deep/er/ deep/er/empty link)
test "$(fluvial ls a:deep | xargs)" = "2 er/"
says ' 3 20' fluvial ls s3://raw/photos/cat.jpg --long
fails s3://raw/absent fluvial ls s3://raw/absent
fails 'write ./b' fluvial ls b

# These names fill two pages.
mkdir many && (cd many && seq -f '%0200.0f' 2000 | xargs touch)
diff <(fluvial ls ./many) <(ls many)

# Only the contents count, and they are read now.
says '4 equal' fluvial verify ./a s3://archive/a
says '4 equal' fluvial verify s3://archive/a ./b
mkdir no-link && printf 1 >no-link/link
fails '1 different' fluvial verify ./no-link s3://archive/a
echo extra >b/extra && mkfifo b/pipe
says '2 only at the target' fluvial verify ./a ./b
echo eno >b/1 && touch -r a/1 b/1 && rm b/deep/2 && ln -sfn 2 b/link
fails '1 equal, 2 different, 1 missing' fluvial verify ./a ./b
grep 'Missing .*deep/2' said
test "$(fluvial verify ./a ./b >said 2>&1 || echo $?)" = 1
fails '2 different' fluvial verify ./b s3://archive/a
says '1 equal' fluvial verify ./a ./b --exclude '*' --include '*/empty'
mkdir -p with-link with-directory/d && ln -s elsewhere with-link/d && : >with-directory/d/theirs
mkfifo with-directory/pipe
fails '1 missing, 2 only at the target' fluvial verify ./with-link ./with-directory
fails absent fluvial verify ./a ./absent
printf cat >kitten
says '1 equal' fluvial verify ./kitten s3://raw/photos/cat.jpg

echo three >a/3 && rm a/deep/2
fluvial sync ./a --to s3://archive/a --dry-run >unstored
grep 'Would add 1 file and remove 1 in' unstored
says 'Following' fluvial sync ./a --to s3://archive/a --follow --dry-run
says 'deep/2' fluvial sync a@1 --to ./old --dry-run
says '--max-delete' fluvial sync ./a --to s3://archive/a --max-delete 0 --dry-run
says '"added": 1' fluvial sync s3://raw/photos --to ./cats --dry-run -o json
test "$(stored)" = "$registered"
fluvial sync a --to archive --dry-run | diff - unstored

# One location means the recorded copies, also after their source is lost.
fluvial sync ./a --to ./disk/a
echo eno >disk/a/1
fluvial verify s3://archive/a
fails Different fluvial verify ./a
fluvial verify ./disk/a --repair
diff -r a disk/a
fluvial sync ./disk/a --to ./disk/onward
fluvial verify ./disk/a 2>&1 | grep 'only the copies of .*/disk/a are checked; it is itself a copy of dataset a'
rm -r a
fluvial verify ./a

# A comparison ends with its command, and removes its listings.
mkdir huge && truncate -s 1T huge/zeros
fails 'allow more with --timeout' fluvial verify ./huge ./huge --timeout 2s
timeout 30 bash -c 'while find ~/.local/share/fluvial -path "*/scratch/*/target" | grep -q .; do sleep 0.2; done'
rm -r huge

# An identity from a profile is lent to objects that are not stored.
mkdir ~/.aws
printf '[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n' "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >~/.aws/credentials
unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
says 'Would add 1 file' fluvial sync s3://raw/photos --to s3://archive/photos --dry-run
fluvial sync s3://raw/photos --to s3://archive/photos
says '1 equal' fluvial verify s3://raw/photos s3://archive/photos

# A user gets neither that identity nor a folder that is not granted, also not through a link that only the agent resolves.
mkdir granted && echo mine >granted/mine && ln -s ../b granted/outside
fluvial namespace create team
fluvial user create ann --namespace team --file ann
fluvial kubectl create rolebinding ann -n team --clusterrole edit --user ann
fluvial namespace allow team --cluster local --folder "local:$PWD/granted"
fluvial kubectl delete accessgrant open --ignore-not-found
machine=$(fluvial kubectl get cluster local -o 'jsonpath={.status.machine}')
printf '{"sources":["file://%s/granted/outside"],"machine":"%s","list":{}}' "$PWD" "$machine" >request
says mine fluvial --kubeconfig ann ls ./granted
fails 'namespace allow' fluvial --kubeconfig ann ls ./b
fails 'namespace allow' fluvial --kubeconfig ann verify ./granted ./b
fails 'not lent' fluvial --kubeconfig ann ls s3://raw
fails 'is refused' kubectl --kubeconfig ann create --raw /apis/fluvial.io/v1alpha1/namespaces/team/locations -f request
