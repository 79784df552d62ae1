# Runs after the cutover of the guide to moving a bucket. The test changes both buckets while the file $SWITCHED exists.
fluvial query -o csv 'select uri from sources' | grep s3://photos-new
touch "$SWITCHED"
while test -e "$SWITCHED"; do sleep 0.1; done

if fluvial verify photos >said 2>&1; then exit 1; fi
grep 'fluvial dataset rescan photos' said
if grep -e --repair -e damaged said; then exit 1; fi

if fluvial cutover s3://photos --to s3://photos-new --undo >said 2>&1; then exit 1; fi
grep '1 added, 1 changed, 1 removed' said
grep 'Removed *2026/dog.jpg' said
grep 'fluvial sync s3://photos-new --to s3://photos --delete-foreign' said
if grep 'could not be listed' said; then exit 1; fi
