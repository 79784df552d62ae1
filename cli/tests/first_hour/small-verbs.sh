# Buckets, patterns, headers, printing and pipes. MinIO has raw/photos/cat.jpg and the bucket archive; Azurite has one container.
fails() { # TEXT COMMAND...
  if "${@:2}" >said 2>&1; then exit 1; fi
  cat said
  grep -F -- "$1" said
}
mkdir -p work/odd/deep spool && export TMPDIR="$PWD/spool" && cd work
echo 1 >odd/a.png && echo 2 >odd/b.txt && echo 3 >odd/deep/c.png && echo star >'odd/*.txt'
fluvial sync ./odd --to s3://archive/odd

test "$(fluvial ls s3:// | xargs)" = "s3://archive s3://raw"
test "$(fluvial ls az:// | cut -d/ -f3)" = container
fluvial ls s3://raw/photos/cat.jpg --long >details
grep -x '  metadata camera: old' details
grep -x '  tag animal: yes' details
fluvial ls s3://archive/odd/a.png --long | grep -x '  content-type: image/png'
fluvial ls s3://archive/odd/a.png -o json | grep '"content-type": "image/png"'
fluvial ls -lh s3://raw/photos | grep ' 3 B .* cat.jpg$'
test "$(fluvial dataset cat s3://raw/photos/cat.jpg)" = cat
test "$(fluvial dataset cat ./odd/b.txt)" = 2
fails 'is not a file' fluvial dataset cat s3://raw/photos

# A name with a wildcard is a pattern only if nothing has that name.
test "$(fluvial ls 's3://archive/odd/*.png')" = a.png
test "$(fluvial ls './odd/**/?.png' | xargs)" = "a.png deep/c.png"
test "$(fluvial ls 's3://archive/odd/*.txt')" = '*.txt'
test "$(fluvial dataset cat 's3://archive/odd/*.txt')" = star
fails 'matches /*.gif' fluvial ls 's3://archive/odd/*.gif'
fails 'fluvial sync s3://archive/odd --to ./png --include "/*.png"' fluvial sync 's3://archive/odd/*.png' --to ./png
fluvial sync s3://archive/odd --to ./png --include "/*.png"
test "$(ls png)" = a.png

# This input fills several pages when it is printed.
seq 300000 | fluvial sync - --to s3://archive/dumps/numbers
fluvial dataset cat s3://archive/dumps/numbers | cmp - <(seq 300000)
echo twice | fluvial sync - --to s3://archive/db/db
test "$(fluvial dataset cat s3://archive/db/db)" = twice
echo other | fluvial sync - --to s3://archive/dumps/other >said 2>&1
if grep -E 'warning|only at the target' said; then exit 1; fi
until test -z "$(fluvial dataset list | grep fluvial-stdin-)"; do sleep 1; done

# A program that dies midway looks like one that has finished, so what a pipe replaces can be restored.
echo short | fluvial sync - --to s3://archive/dumps/numbers
fluvial restore s3://archive/dumps/numbers --to ./whole
cmp whole <(seq 300000)
echo new | fluvial sync - --to s3://archive/dumps/numbers
fluvial restore s3://archive/dumps/numbers --to ./latest
test "$(cat latest)" = short
echo unkept | fluvial sync - --to s3://archive/dumps/other --keep 0
until test "$(fluvial dataset list | grep -c fluvial-stdin-)" = 2; do sleep 1; done

fails --allow-empty fluvial sync - --to s3://archive/dumps/numbers </dev/null
fails 'nothing was written' fluvial sync - --to s3://archive/dumps/numbers <.
fails 'names a file' fluvial sync - --to s3://archive </dev/null

# The writer gets past the pipe's buffer only once the command reads.
mkfifo pipe
fluvial sync - --to s3://archive/dumps/partial <pipe &
exec 3>pipe
seq 300000 >&3
kill -9 $!
wait $! || true
exec 3>&-
test "$(fluvial ls s3://archive/dumps | xargs)" = "numbers other"
test "$(fluvial dataset cat s3://archive/dumps/numbers)" = new
test -z "$(find "$TMPDIR" -name 'fluvial-stdin-*')"

fails 'the input is kept' fluvial sync - --to s3://archive/x --option unheard_of=1 <<<precious
grep -x precious "$TMPDIR"/fluvial-stdin-*/x
fails 'in its place' fluvial sync - --to s3://archive/odd/deep <<<obstructed
until test -z "$(fluvial dataset list | grep 'fluvial-stdin-.*/deep')"; do sleep 1; done

# An agent's identity is lent for named buckets, so it lists none.
fluvial namespace create team
fluvial user create ann --namespace team --file ann
fluvial kubectl create rolebinding ann -n team --clusterrole edit --user ann
mkdir granted && echo mine >granted/mine && ln -s ../odd/b.txt granted/outside
fluvial namespace allow team --cluster local --folder "local:$PWD/granted"
fails 'only with your own keys' fluvial --kubeconfig ann ls s3://
fluvial --kubeconfig ann ls s3:// --secret-option access_key_id=env:AWS_ACCESS_KEY_ID \
  --secret-option secret_access_key=env:AWS_SECRET_ACCESS_KEY | grep -x s3://raw

# She prints only what is granted, also if she asks for a later page or for a link that only the agent resolves.
test "$(fluvial --kubeconfig ann dataset cat ./granted/mine)" = mine
fails 'not granted' fluvial --kubeconfig ann dataset cat ./odd/b.txt
fails 'not lent' fluvial --kubeconfig ann dataset cat s3://raw/photos/cat.jpg
machine=$(fluvial kubectl get cluster local -o 'jsonpath={.status.machine}')
later_page() { # URI
  printf '{"sources":["%s"],"machine":"%s","list":{"show":"contents","after":"0/any"}}' "$1" "$machine" >request
  kubectl --kubeconfig ann create --raw /apis/fluvial.io/v1alpha1/namespaces/team/locations -f request
}
fails 'not lent' later_page s3://raw/photos/cat.jpg
fails 'is refused' later_page "file://$PWD/granted/outside"
