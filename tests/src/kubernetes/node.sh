# Turns a test machine into a node: creates private directories, starts the node's daemons and restarts them when they
# exit.
#
#   node.sh FOLDER PROGRAMS
set -eu
folder=$1 programs=$2
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# Less garbage collection, for more memory.
export GOGC=300

# A node's standard directories. The rest of the host's /var/lib stays visible, but writes to it are discarded.
mkdir -p "$folder/upper" "$folder/work" "$folder/log" "$folder/kubelet" "$folder/containerd"
mount -t overlay -o "lowerdir=/var/lib,upperdir=$folder/upper,workdir=$folder/work" node /var/lib
mkdir -p /var/lib/kubelet /var/lib/containerd
mount --bind "$folder/kubelet" /var/lib/kubelet
mount --bind "$folder/containerd" /var/lib/containerd
mount --bind "$folder/log" /var/log
mount -t tmpfs node /run

# The kubelet requires these host-wide settings, so it is shown fake values.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$folder/$(basename "${setting%=*}")
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done

# Propagate mounts between containers.
mount --make-rshared /

keep() { # NAME COMMAND...
  name=$1
  shift
  while :; do
    "$@" >>"$folder/log/$name.log" 2>&1 || :
    sleep 0.2
  done &
}

keep containerd containerd --config "$folder/containerd.toml"
until ctr --namespace k8s.io images import "$folder/image.tar" >"$folder/log/import.log" 2>&1; do sleep 0.1; done
keep kubelet "$programs/kubelet" --config "$folder/kubelet.json" --kubeconfig "$folder/kubelet.kubeconfig" \
  --node-ip "$(cat "$folder/address")" --hostname-override "$(cat "$folder/name")"
keep kube-proxy "$programs/kube-proxy" --config "$folder/kube-proxy.json"
