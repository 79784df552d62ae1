# The fleet that a command starts, from an empty home directory.
umask 022
fleet=~/.local/share/fluvial
eventually() { for _ in $(seq 600); do "$@" && return; sleep 0.1; done; false; }
server() { grep -o '127.0.0.1:[0-9]*' "$fleet/kubeconfig"; }
mkdir -p work/{a,b,large} && cd work
echo one >a/1 && echo two >a/2 && echo three >b/3

# Two first commands start one fleet, which keeps neither their locks nor their credentials.
export AWS_EC2_METADATA_DISABLED=true NO_PROXY=127.0.0.1
secrets=(AWS_CONFIG_FILE=hunter2 AZURE_STORAGE_KEY=hunter2 GOOGLE_APPLICATION_CREDENTIALS=hunter2 SSH_AUTH_SOCK=hunter2)
env "${secrets[@]}" flock -n a.lock fluvial sync ./a --to ./copy/a 2>a.said &
env "${secrets[@]}" flock -n b.lock fluvial sync ./b --to ./copy/b 2>b.said
wait $!
test "$(cat ./?.said | grep -c '^note: started a local fleet')" = 1
flock -n a.lock flock -n b.lock true
variables=/proc/$(cat "$fleet/up.pid")/environ
grep -q AWS_EC2_METADATA_DISABLED "$variables"
grep -qzx NO_PROXY=127.0.0.1 "$variables"
grep '^Umask:.*0022$' "${variables%environ}status"
! grep -q hunter2 "$variables" || exit 1
(umask 077 && HTTPS_PROXY=http://127.0.0.1:7442 fluvial sync ./b --to ./copy/b 2>said)
grep 'keeps the proxy variables' said
grep 'keeps the umask' said

# A dry run wakes no follower, even if its fleet runs for as long as another one needs for a whole sync.
fluvial sync ./a --to ./copy/a --follow --interval 1s --name follower
fluvial sync ./b --to ./copy/b --schedule '0 2 1 1 *' --name yearly
fluvial protect ./b --to ./safe/b --name rule
address=$(server)
fluvial down
echo damaged >a/1
fluvial sync ./a --to ./elsewhere --dry-run &
dry_run=$!
eventually test -e "$fleet/hub-1/dry-run.kubeconfig"
kill -STOP $dry_run
# Meanwhile another user's fleet takes the port.
trap 'fluvial down; HOME=~/other fluvial down' EXIT
mkdir ~/other
HOME=~/other fluvial up --detach --listen "$address" || grep 'already in use' ~/other/.local/share/fluvial/up.log
HOME=~/other fluvial sync ./b --to ./others/b

# A real command waits for the dry run, and starts the fleet even if that is killed.
fluvial sync ./b --to ./second/b 2>said &
eventually grep 'waiting for another command' said
grep -x one copy/a/1
kill -KILL $dry_run
wait $!
diff -r b second/b
test "$(server)" != "$address"
HOME=~/other fluvial down
eventually grep -x damaged copy/a/1
test "$(grep -c '^resuming the \(follower follower\|schedule yearly\|rule rule\)' said)" = 3
grep ^resuming said | cut -d '`' -f 2 | bash -ex

# A command whose fleet is killed ends, and an unrelated command does not continue its copy.
for n in $(seq 100); do head -c 100000 /dev/urandom >"large/$n"; done
copied() { find slow/large -type f -name '[0-9]*' | wc -l; }
has_begun() { test "$(copied)" -gt 0; }
fluvial sync ./large --to ./slow/large --bwlimit 200k --parallelism 1 --name slow 2>said &
eventually has_begun
kill -KILL "$(cat "$fleet/up.pid")"
! wait $! || exit 1
grep 'error: the local fleet has stopped' said
! grep -e --set-server said || exit 1
before=$(copied)
test "$before" -lt 100
fluvial sync ./b --to ./second/b 2>said
grep '^cancelled the unfinished sync slow' said
! grep ^resuming said || exit 1
! fluvial op wait slow || exit 1
test "$(copied)" = "$before"
fluvial sync ./large --to ./slow/large
diff -r large slow/large

# A failure is printed once.
rm large/*
! fluvial sync ./large --to ./slow/large >said 2>&1 || exit 1
test "$(grep -c -- --allow-empty said)" = 1
