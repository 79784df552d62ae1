# Commands that use the same folders and buckets one after another. MinIO has raw/photos/cat.jpg and the bucket archive.
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  grep -F -- "$1" refusal
}
mkdir -p work/photos work/more && cd work
for n in 1 2 3 4; do echo "$n" >"photos/$n.jpg"; done
echo more >more/more.jpg

# The way back, and forth again.
fluvial sync ./photos --to ./disk/photos 2>&1 | grep 'later syncs copy deletions too'
fluvial dataset tag photos v1
rm -r photos
fluvial sync ./disk/photos --to ./photos
rm photos/4.jpg
fluvial sync ./photos --to ./disk/photos | grep '1 removed'

# The disk goes off site, and a renamed folder keeps its tags.
fluvial sync ./disk --to ./far/disk
test "$(ls -A far/disk)" = photos
mv photos pictures
refused 'add --take-over' fluvial sync ./pictures --to ./disk/photos
fluvial sync ./pictures --to ./disk/photos --take-over | grep '^Found .* unchanged file'
test "$(fluvial dataset cat photos@v1:4.jpg)" = 4

# A second machine goes on with a copy only while it has all of it.
laptop() { HOME=$PWD/laptop fluvial "$@"; }
trap 'laptop down; fluvial down' EXIT
mkdir laptop
fluvial sync ./pictures --to s3://archive/shared
laptop sync s3://archive/shared --to ./fetched
echo new >pictures/new.jpg
fluvial sync ./pictures --to s3://archive/shared
refused 'run the sync the other way first' laptop sync ./fetched --to s3://archive/shared
laptop sync s3://archive/shared --to ./fetched
rm fetched/2.jpg
laptop sync ./fetched --to s3://archive/shared | grep '1 removed'
test "$(laptop ls s3://archive/shared | xargs)" = '1.jpg 3.jpg new.jpg'
laptop down

# Several sources share a target.
fluvial sync ./pictures --to ./disk/all
refused 'add --no-delete' fluvial sync ./more --to ./disk/all
fluvial sync ./more --to ./disk/all --no-delete
echo note >note.txt
fluvial sync ./note.txt --to ./disk/all/note.txt
fluvial sync ./note.txt --to ./disk/all/ --take-over --max-delete 99
test "$(cat disk/all/{1.jpg,more.jpg,note.txt} | xargs)" = '1 more note'

# A bare name never copies another folder of that name.
mkdir -p elsewhere/more
(cd elsewhere && refused 'not the folder here' fluvial sync more --to ./copy)

# A follower is neither changed nor started twice.
fluvial sync ./more --to s3://archive/more --follow --name follower
fluvial sync ./more --to s3://archive/more --follow 2>&1 | grep 'follower follows this source already'
refused 'fluvial op cancel follower' fluvial sync s3://archive/more --to ./more
refused 'fluvial op cancel follower' fluvial sync ./more --to s3://archive/more --exclude '*.jpg'
fluvial sync s3://raw/photos --to s3://archive/photos
fluvial sync s3://raw/photos --to s3://archive/photos --option storage_class=REDUCED_REDUNDANCY | grep '1 unchanged'
test "$(fluvial get storages -o json | grep -c REDUCED_REDUNDANCY)" = 1
test "$(fluvial get storage archive -o json | grep -c REDUCED_REDUNDANCY)" = 0

# The follower goes on with the keys of a profile.
printf '[profile p]\naws_access_key_id=%s\naws_secret_access_key=%s\n' "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >aws-config
AWS_CONFIG_FILE=aws-config fluvial sync ./more --to s3://archive/more --follow --profile p 2>&1 | grep 'Storage archive the new keys'
echo later >more/later.jpg
until fluvial ls s3://archive/more | grep later.jpg; do sleep 0.2; done
fluvial op cancel follower

# A dataset that somebody has created stays as it is.
mkdir project && echo code >project/main.py && echo key >project/.env
fluvial dataset create project --source ./project --exclude .env --wait
fluvial sync project --to ./disk/project
refused 'fluvial sync project --to' fluvial sync ./project --to ./disk/project
fluvial sync ./project --to ./disk/whole 2>&1 | grep "warning: dataset project has this source with --exclude '.env'"
refused 'overlaps the source of dataset project' fluvial sync ./more --to ./project

# A repeated `protect` copies what is new, and names the copy that it stops updating.
fluvial protect ./more --to ./safe/more --interval 1h
echo newest >more/newest.jpg
fluvial protect ./more --to ./safe/more
diff -r more safe/more
fluvial protect ./more --to ./safer/more 2>&1 | grep 'no longer names the copy at more in Storage safe'

# An interrupted command leaves no sync behind.
mkdir large && head -c 20000000 /dev/urandom >large/file
for signal in int term; do
  fluvial sync ./large --to ./disk/large --bwlimit 10K --name "slow-$signal" 2>said &
  until fluvial get datamigrate "slow-$signal" | grep Executing; do sleep 0.1; done
  kill -s "${signal^^}" $!
  if wait $!; then exit 1; fi
  grep 'the sync has stopped' said
  fluvial get datamigrate "slow-$signal" | grep Cancelled
done

# A timeout ends only the command.
if fluvial sync ./large --to ./disk/large --bwlimit 10K --name patient --timeout 2s; then exit 1; fi
until fluvial get datamigrate patient | grep Executing; do sleep 0.1; done
test "$(fluvial get datamigrate patient -o json | grep -c '"cancel": *true')" = 0
fluvial get datamigrate patient -o json | grep '"bytesPerSecond": *10240\b'
fluvial op cancel patient
fluvial sync ./large --to ./disk/large
cmp large/file disk/large/file
