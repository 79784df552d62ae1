# Checks on the fleet that the first steps and the command line guide have built. manual.rs runs them in the same shell.

# prints PATTERN COMMAND…: the command succeeds and its output matches. refuses: it exits with 1 and its output matches.
expect() {
    local code=0
    "${@:3}" > output 2>&1 || code=$?
    cat output
    [ "$code" = "$1" ] && grep -qE -- "$2" output
}
prints() { expect 0 "$@"; }
refuses() { expect 1 "$@"; }
on_terminal() { script -qec "stty cols 80 rows 24; $*" /dev/null | tr -d '\r'; }
ann() { fluvial --kubeconfig ann.kubeconfig "$@"; }

# A backup is listed as soon as it is complete.
[ "$(fluvial repository snapshots safe | grep -c numbers)" = 2 ]
prints 'To: +s3://tour/datasets/default/numbers' fluvial restore numbers --repository safe --to cloud --dry-run

# What `restic unlock` sends. All the rest needs the fleet alive.
kill -HUP "$(cat fleet/up.pid)"
refuses 'already running' fluvial up --detach --data-dir fleet

# Mistakes end at once, with the reason.
refuses 'is not empty' fluvial mount numbers source
refuses 'no dataset "nothing".*numbers' fluvial mount nothing mounted
refuses 'no dataset "nothing"' fluvial placement create p --dataset nothing --wait
refuses 'fluvial cluster label' fluvial placement create p --dataset numbers --cluster-selector tpu=yes --wait
AWS_SECRET_ACCESS_KEY=wrong refuses 'not created: AccessDenied' fluvial storage create s --cluster b --uri s3://tour/s "${s3[@]}"
refuses 'not created' fluvial storage create s --cluster b --uri s3://no-such-bucket "${s3[@]}"
fluvial storage create s --cluster b --uri s3://tour/s "${s3[@]}"
AWS_SECRET_ACCESS_KEY=wrong refuses 'not created' fluvial repository create r --uri s3://tour/r --password @password "${s3[@]}"
refuses 'choose one with --cluster, such as a, b' fluvial storage create t --uri "$PWD/t"
refuses 'not created.*no credentials were given' fluvial dataset create keys --source s3://tour/restic/keys "${s3[@]::4}" --wait
prints 'keys: 1 file' fluvial dataset create keys --source s3://tour/restic/keys "${s3[@]}" --wait
refuses 'already exists.*set-source' fluvial dataset create keys --source ./source
refuses 'nothing was installed' fluvial member join --platform kubernetes --hub https://127.0.0.1:7461 --token none

# A failed job shows its output, and appears with its reason.
refuses 'fluvial op logs broken' fluvial process numbers --name broken --mount-path /mnt --wait -- sh -c 'echo oops; exit 7'
grep -qx oops output
prints '^process +numbers +Failed .* broken .*exit code 7' fluvial op list
sed -n 2p output | grep ' broken '
prints 'Problem: .*exit code 7' fluvial op describe broken
fluvial placement create nowhere --dataset numbers --cluster-selector tpu=yes
refuses 'already exists.*placement edit nowhere' fluvial placement create nowhere --dataset numbers --cluster a
until fluvial status | grep 'nowhere.* a: not chosen: its labels do not match'; do sleep 0.1; done
prints 'broken.*exit code 7' fluvial status
prints '^archive +b .* 1 +575 KiB +Ready' fluvial storage list
until prints '^numbers +575 KiB +1 +1 +2/2 +Ready' fluvial dataset list; do sleep 0.1; done
prints '^sync +numbers +Complete' fluvial op list
fluvial dataset create typo --source "$PWD/sorce"
until prints '^typo +- +- +- +0 +Failed .*sorce' fluvial dataset get typo; do sleep 0.1; done
fluvial dataset delete typo
prints '^b +b +Ready' fluvial node list
prints '"cluster": "a"' fluvial node list a -o json
prints 588895 fluvial storage list -o wide
for command in status {op,cluster,dataset,storage,placement,repository}' list'; do
    prints NAME on_terminal fluvial "$command"
    [ "$(grep -v '^    ' output | LC_ALL=C.UTF-8 wc -L)" -le 80 ]
done

# Editing, and output that goes back in.
EDITOR='sed -i s/tpu/npu/' prints edited fluvial placement edit nowhere
prints npu fluvial placement get nowhere -o yaml
EDITOR=true prints unchanged fluvial storage edit s
EDITOR='sed -i s,tour/s,tour/t,' refuses 'your edit is in' fluvial storage edit s
fluvial placement list -o yaml | fluvial apply -f -
fluvial placement list -o yaml | grep -v ' resourceVersion:' | fluvial kubectl apply -f -
prints deleted fluvial placement delete nowhere
COMP_WORDS=(fluvial migrate numbers --to ar) COMP_CWORD=4
until _fluvial_names fluvial ar --to; [ "${COMPREPLY[*]}" = archive ]; do sleep 0.1; done
prints 'namespace/for-flow created' fluvial flow run --wait --file - <<'END'
{apiVersion: v1, kind: Namespace, metadata: {name: for-flow}}
---
{apiVersion: fluvial.io/v1alpha1, kind: DataFlow, metadata: {name: f}, spec: {steps: [{name: s, kind: DataLoad, spec: {dataset: {name: numbers}}}]}}
END

# A cache that cannot be filled ends the wait for its placement.
mkdir fleeting && echo 1 > fleeting/file
fluvial dataset create fleeting --mount ./fleeting --wait
rm -r fleeting
refuses 'cannot be completed: fleeting in a is Failed' fluvial placement create fleeting --dataset fleeting --cluster a --wait

# Copies.
diff -r source/train copy
refuses 'with --force' fluvial dataset cp numbers:train/numbers.txt copy
fluvial dataset cp numbers:train/numbers.txt copy --force
fluvial dataset cp numbers:train/numbers.txt one.txt
cmp one.txt source/train/numbers.txt
fluvial dataset cp numbers:train/numbers.txt new/folder/
cmp new/folder/numbers.txt source/train/numbers.txt
fluvial dataset cp numbers:train/numbers.txt new/other/.
cmp new/other/numbers.txt source/train/numbers.txt
refuses 'creating the directory one.txt/' fluvial dataset cp numbers:train/numbers.txt one.txt/
refuses 'has no "nothing"' fluvial dataset cp numbers:nothing copy
mkdir -m 700 private && echo secret > private/file
fluvial dataset create private --mount ./private --wait
fluvial dataset rescan private --wait
fluvial dataset cp private private-copy
prints 700 stat -c %a private-copy

# A rename takes copies, credentials, shares and placements along.
fluvial migrate private --to archive --wait
rm -r private
fluvial dataset rename private archived
prints secret fluvial dataset cat archived:file
fluvial dataset delete archived --remove-copies --allow-loss
test -z "$(find archive -path '*/private/*' -name file)"
fluvial dataset create packs --mount s3://tour/restic "${s3[@]}"
fluvial dataset share packs --with-group vision
fluvial placement create packs --dataset packs --cluster a
fluvial dataset rename packs moved
prints 'moved: 1 file' fluvial dataset set-source moved --mount s3://tour/restic/keys --wait
prints '(packs|moved)-options' fluvial dataset get moved -o yaml
prints 'group vision' fluvial dataset share moved
prints '- moved' fluvial placement get packs -o yaml

# A share allows one's own read-only mounts of that dataset, and nothing more.
ann dataset cp numbers whole
diff -r source whole
refuses 'namespace allow default' ann mount numbers ./shared --detach
fluvial namespace allow default --cluster a --cluster b --folder "a:$PWD" --folder "b:$PWD"
ann mount numbers ./shared --detach
cmp shared/train/numbers.txt source/train/numbers.txt
ann unmount ./shared
refuses forbidden ann dataset ls moved
refuses forbidden ann mount moved ./shared --cluster a --detach
manifest() { echo "{apiVersion: fluvial.io/v1alpha1, kind: DatasetMount, metadata: {name: numbers-x}, spec: {cluster: none, directory: $PWD/x, $1}}"; }
manifest 'dataset: numbers' | refuses forbidden ann apply -f -
manifest 'dataset: moved, readOnly: true' | refuses forbidden ann apply -f -
manifest 'dataset: numbers, readOnly: true' | fluvial apply -f -
refuses forbidden ann mounts delete numbers-x
fluvial dataset unshare numbers --with ann
until refuses forbidden ann dataset ls numbers; do sleep 0.1; done
fluvial delete accessgrant default
