# Links, modes and exact mirrors, from an empty home directory. MinIO has raw/photos/cat.jpg and the bucket archive.
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  grep -F -- "$1" refusal
}
same() { diff -r --no-dereference "$1" "$2"; }
umask 022
mkdir -p work/project/bin work/project/etc work/outside && cd work
echo secret >outside/key
echo inner >project/etc/passwd
ln -s /etc/passwd project/absolute
ln -s ../../outside project/bin/outward
ln -s /no/such/file project/dangling

# Links survive a bucket, and a link that has changed makes two folders differ.
fluvial sync ./project --to s3://archive/project
fluvial sync s3://archive/project --to ./back
same project back
fluvial verify ./project s3://archive/project
fluvial verify ./project
ln -sfn /etc/group back/absolute
if fluvial verify ./project ./back; then exit 1; fi

# Neither the machine's file nor the dataset's file of the same path is read through a link.
if fluvial dataset cat project:absolute; then exit 1; fi
if fluvial dataset cat project:bin/outward/key; then exit 1; fi
fluvial dataset cp project: ./downloaded
same project downloaded

# A rule and a backup keep them too, and a rule names what it leaves out.
mkfifo project/pipe
fluvial protect ./project --to ./disk/project >said
grep 'matched its source .*, except for 1 entry' said
grep '1 left out: "pipe"' said
rm project/pipe
same project disk/project
fluvial delete copyrule project
fluvial repository create vault --cluster local --uri "$PWD/vault" --password hunter2
fluvial backup project --repository vault --wait
fluvial restore project --repository vault --directory "$PWD/restored" --cluster local --wait
same project restored

# The umask is that of the command, not of the fleet.
(umask 077 && fluvial sync s3://raw/photos --to ./private)
test "$(stat -c %a private private/cat.jpg | xargs)" = "700 600"
fluvial dataset cp photos:cat.jpg ./private/cat.jpg --force
test "$(stat -c %a private/cat.jpg)" = 600
(umask 027 && fluvial dataset cp photos:cat.jpg ./cat.jpg)
test "$(stat -c %a cat.jpg)" = 640
fluvial sync s3://raw/photos --to s3://archive/photos

# Hard links are counted.
mkdir site && echo 1 >site/index && ln site/index site/twin
mkdir -p www/old && for name in old/a old/b index debug.log; do echo theirs >"www/$name"; done
fluvial sync ./site --to ./www --exclude '*.log' | grep 'without some metadata'

# An exact mirror loses other people's files, but only within the limit.
refused --delete-foreign fluvial sync ./site --to ./www --delete
refused 'use --max-delete 2' fluvial sync ./site --to ./www --exclude '*.log' --delete-foreign --max-delete 1
test -e www/old/a
fluvial sync ./site --to ./www --exclude '*.log' --delete-foreign
test "$(ls www | xargs)" = "debug.log index twin"
test "$(cat outside/key)" = secret
