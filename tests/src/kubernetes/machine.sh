# The init process of a test machine, in its own namespaces. When it exits, the kernel kills the other processes and
# removes their mounts. It always exits with the test, which holds the other end of its standard input.
#
#   sh machine.sh [SCRIPT [ARGUMENT]...]   SCRIPT sets the machine up and starts what runs on it
trap 'exit 0' TERM
exec 3<&0
{
  cat <&3
  kill 1
} &
if [ $# -gt 0 ]; then
  script=$1
  shift
  . "$script"
fi
# This also reaps orphaned processes.
wait
