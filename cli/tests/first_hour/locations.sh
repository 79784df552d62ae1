# `sync` and `protect` with folders and URIs, from an empty home directory. MinIO has raw/photos/cat.jpg and the bucket archive.
count() { fluvial query -o csv "select count(*) from $1" | tail -n 1 | tr -d '\r'; }
refused() { # TEXT COMMAND...
  if "${@:2}" 2>refusal; then exit 1; fi
  grep -F -- "$1" refusal
}
mkdir -p work/photos/2026 && cd work
for n in 1 2 3; do echo "$n" >"photos/2026/$n.jpg"; done

fluvial sync ./photos --to ./disk/photos --dry-run | grep 2026/3.jpg
test "$(ls -A)" = photos
test ! -e ~/.local/share/fluvial
test ! -e ~/.config/fluvial

fluvial sync ./photos --to ./disk/photos -v 2>said
diff -r photos disk/photos
test "$(grep -c '^note: started a local fleet\|^note: registered ' said)" = 3

ln -s photos link
echo 4 >photos/4.jpg
fluvial sync "file://$PWD/link/" --to disk/../disk/photos/ -v 2>said | grep '1 added'
! grep registered said || exit 1
fluvial sync ./disk/photos --to ./other --dry-run
test "$(count datasets) $(count storages)" = "1 1"
test ! -e other

# A tag and a diff see an edit that no sync has seen, and the copy keeps the tagged files.
fluvial dataset tag photos v1
echo five >photos/4.jpg
fluvial dataset diff photos@v1 photos | grep '~ 4.jpg'
echo six >photos/4.jpg
fluvial dataset tag photos v2 --allow-loss
fluvial sync ./photos --to ./disk/photos
fluvial dataset cp photos@v1: ./out
grep -x 4 out/4.jpg
fluvial dataset cp photos@v2: ./out --force
grep -x six out/4.jpg
mkdir unrelated
echo mine >unrelated/4.jpg
fluvial dataset cp photos@v2: ./unrelated --force
grep -x mine unrelated/4.jpg
grep -x six unrelated/photos/4.jpg

# The fleet starts again by itself, and has none of the keys of the command that started it.
fluvial down
fluvial sync s3://raw/photos --to s3://archive/photos
fluvial sync minio://raw/photos/ --to s3://archive/photos/ -v 2>said
! grep registered said || exit 1
AWS_SECRET_ACCESS_KEY=wrong refused "cannot be read at $AWS_ENDPOINT_URL" fluvial sync s3://raw/photos --to s3://archive/photos
fluvial sync s3://raw/photos --to s3://archive/photos 2>said
! grep 'the new keys' said || exit 1

refused 'did you mean s3://archive?' fluvial sync ./photos --to s3:/archive
refused 'there is no folder' fluvial sync ./fotos --to ./disk/fotos
refused 'write ./out' fluvial sync ./photos --to out
refused 'cannot be read' fluvial sync s3://missing/photos --to ./disk/missing
refused "such as 'train-v2'" fluvial dataset create train_v2 --source ./photos
test "$(count datasets) $(count storages)" = "2 2"

fluvial protect ./photos --to ./a --to ./b
diff -r photos a && diff -r photos b
fluvial protect ./photos --to ./a --to ./b -v 2>&1 | grep unchanged
fluvial protect photos --copies 9 --name too-many 2>&1 | grep 'warning: photos: the rule cannot be met'
fluvial delete copyrule too-many
fluvial delete copyrule photos
refused "would lose the last copy of photos@1" fluvial dataset remove-copy photos --from disk
fluvial dataset remove-copy photos --from disk --allow-loss
test ! -e disk/photos/4.jpg
refused 'has no copy in Storage "disk"' fluvial dataset remove-copy photos --from disk

fluvial load photos --wait --timeout 60s
fluvial load photos@v1 --wait --timeout 60s
