# After `fluvial down`: a fleet that needs no data directory and no variable. Uses the functions of after-the-tour.sh.
refuses 'cannot be reached' fluvial status
prints 'no fleet is running' fluvial down
unset FLUVIAL_KUBECONFIG
refuses 'did not start: --hubs 9' fluvial up --detach --hubs 9
prints 'is ready at .*try:' on_terminal fluvial up --detach --listen 127.0.0.1:7441
prints 'the cluster local' fluvial status
prints stopped fluvial down
refuses 'the local fleet is stopped' fluvial status
