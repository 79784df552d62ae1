# Uses the commands and manifests of docs/concepts, which manual.rs passes in variables, and checks what the pages say of them.
fluvial up --detach --members office --listen 127.0.0.1:7461
mkdir photos annotations && echo cat > photos/1.jpg && echo 1,cat > annotations/labels.csv
fluvial storage create archive --cluster office --uri "$PWD/archive"
fluvial cluster label office gpu=yes
echo "$PROVIDER" > corp.yaml
eval "$COMMANDS"
echo "${MANIFESTS//\/srv/$PWD}" | fluvial apply -f -

fluvial op wait photos-to-archive
diff -r photos archive/photos/images
diff -r annotations archive/photos/labels
until fluvial query -o csv 'select cluster from cache_locations where cached_fraction = 1' | grep office; do sleep 0.1; done
fluvial describe quota limits -n vision | grep monthlyCost

fluvial kubeconfig -o me.kubeconfig
me() { fluvial --kubeconfig me.kubeconfig "$@"; }
me kubectl config unset users
me kubectl config set-credentials me --token "$TOKEN"
me kubectl config set-context --current --user me
until me kubectl auth whoami | grep corp:ann@example.com; do sleep 0.1; done
me dataset list -n vision
(! me dataset create elsewhere --mount ./photos 2>&1) | grep forbidden
