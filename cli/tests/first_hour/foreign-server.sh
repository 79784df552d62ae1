# A server that accepts the credentials and reports a version, but is not a hub: the test's own etcd.
cat > foreign <<END
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "$ETCD_ENDPOINTS", certificate-authority: "$ETCD_CA"}}]
users: [{name: u, user: {client-certificate: "$ETCD_CERT", client-key: "$ETCD_KEY"}}]
END
(! fluvial --kubeconfig foreign namespace delete team 2>&1) | grep 'not a Fluvial hub'
(! fluvial --kubeconfig foreign kubectl delete namespace team 2>&1) | grep 'not a Fluvial hub'
