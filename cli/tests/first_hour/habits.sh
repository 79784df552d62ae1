# Flags and arguments as users of other tools write them. MinIO has raw/photos/cat.jpg and the bucket archive.
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  grep -F -- "$1" refusal
}
files() { (cd "$1" && find . -type f -printf '%P\n' | LC_ALL=C sort | xargs); }
mkdir -p work/project/{2026/cache,keys} && cd work
for file in a.jpg keep.log other.log 2026/b.jpg 2026/.env 2026/cache/c.jpg keys/id; do echo "$file" >"project/$file"; done

# The position of --exclude '*' tells rsync's filters from those of the AWS CLI.
fluvial sync ./project --to ./out/rsync --exclude cache --include '*/' --include '*.jpg' --exclude '*'
test "$(files out/rsync)" = '2026/b.jpg a.jpg'
fluvial sync ./project --to ./out/aws --exclude '*' --include '2026/*.jpg'
test "$(files out/aws)" = '2026/b.jpg 2026/cache/c.jpg'
printf '# Not for the public.\r\n\r\nkeys/\r\n.env\r\n*.log\r\n' >ignored
fluvial sync ./project --to ./out/listed --exclude-from ignored --exclude '!keep.log' --max-delete -1
test "$(files out/listed)" = '2026/b.jpg 2026/cache/c.jpg a.jpg keep.log'
refused "--exclude '!keep.log'" fluvial sync ./project --to ./out/none --exclude '*.log' --include keep.log
refused "write '/keys'" fluvial sync ./project --to ./out/none --exclude "$PWD/project/keys" --dry-run

# A filter that selects nothing fails, but an empty source does not.
refused 'selects none' fluvial sync ./project --to ./out/none --include '*.png'
refused 'selects none' fluvial sync ./project --to ./out/none --include '*.png' --dry-run
refused 'selects none' fluvial protect ./project --to ./safe/none --include '*.png'
fluvial sync ./project --to ./out/none --include '*.png' --allow-empty
mkdir spool
fluvial sync ./spool --to ./out/spool --exclude '*.tmp' --dry-run
fluvial sync ./spool --to ./out/spool --exclude '*.tmp'

# A bare name never means a bucket that an earlier command has registered, if a folder has that name.
fluvial sync s3://raw/photos --to s3://archive/photos
mkdir archive
refused 'not the folder here' fluvial sync ./project --to archive

# A rule needs the directory for its restore points.
mkdir shared && touch shared/.fluvial-versions
refused '.fluvial-versions cannot be written' fluvial protect ./project --to ./shared/project

# One file takes the target's name, and the copies under other names stay.
for day in monday tuesday; do
  echo "$day" >db.sql
  fluvial sync ./db.sql --to "s3://archive/dumps/$day.sql"
done
fluvial sync ./db.sql --to s3://archive/dumps
fluvial sync ./db.sql --to s3://archive/dumps/tuesday.sql --delete-foreign --max-delete 9 2>&1 | grep 'removes nothing beside its copy'
test "$(fluvial ls s3://archive/dumps | xargs)" = 'db.sql monday.sql tuesday.sql'
fluvial verify s3://archive/dumps/monday.sql | grep intact
fluvial sync ./db.sql --to s3://archive/all.sql/
test "$(fluvial ls s3://archive/all.sql/)" = db.sql
fluvial sync s3://archive/dumps/monday.sql --to ./out/restored.sql
test "$(cat out/restored.sql)" = monday
echo friday >out/restored.sql
refused 'is damaged' fluvial verify ./out/restored.sql

# A prefix may contain #.
fluvial sync ./project/keys --to 's3://archive/c#/#1'
fluvial sync ./project/2026 --to 's3://archive/c#/#2'
test "$(fluvial ls 's3://archive/c#' | xargs)" = '#1/ #2/ .fluvial-versions/'
fluvial verify ./project/keys 's3://archive/c#/#1'

# A new rule with a wider filter than the last sync's is met only when the copy has the further files.
mkdir widened && echo 1 >widened/kept && echo 2 >widened/late.log
fluvial sync ./widened --to ./disk/widened --exclude '*.log'
fluvial protect ./widened --to ./disk/widened
diff -r widened disk/widened
