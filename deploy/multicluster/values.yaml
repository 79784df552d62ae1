# The image with the program `fluvial` as its entrypoint: a reference, or {repository, tag} in place of all of it.
image: fluvial:0.6.0
imagePullSecrets: []
# The Secret whose key `kubeconfig` has the hub's address and a user with the roles in hub-roles.yaml.
hubSecret: fluvial-hub
# How often profiles are compared, and waiting Workloads ranked again.
interval: 10s
dispatcher:
  # Nominates MultiKueue's worker clusters for each job, as `fluvial schedule explain` ranks them.
  enabled: false
  # How long a job waits for its nominated clusters before the next best one is added.
  widenAfter: 5m
  # Also nominates clusters that do not have a job's datasets yet, and creates Placements for them.
  place: false
profiles:
  # The namespace in which each Cluster is published as a ClusterProfile.
  publish: ""
  # The namespaces whose ClusterProfiles of other managers become Clusters.
  import: []
  # Imports only the profiles with these labels, such as env=prod.
  importSelector: ""
  # This fleet's name as a cluster manager.
  manager: fluvial
resources:
  requests: { cpu: 20m, memory: 64Mi }
# Further environment variables, such as HTTPS_PROXY.
env: []
# Linux is always required. On nodes of several architectures, add the image's: {kubernetes.io/arch: amd64}.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
