# `fluvial member manifest` sets most of these values from its flags.

# A hub, https://HOST:PORT.
hub: ""
# A join token: from `fluvial token create --reusable` for many clusters, or `--cluster NAME` for one.
token: ""
# In place of a token: what `fluvial hub pin` prints. The agent then registers with its service account, which a
# ClusterIssuer on the hub must trust.
hubPin: ""
# The name to ask for. Default: the label fluvial.io/cluster-name of the namespace kube-system, else the hub's choice.
clusterName: ""
# The image with the program `fluvial` as its entrypoint: a reference, or {repository, tag} in place of all of it.
image: fluvial:0.6.0
# The architectures that the image is built for. An image from `fluvial member image` has one.
architectures: [amd64, arm64]
# Secrets in the agent's namespace for pulling the images of the agent and the engines, such as [{ name: registry }].
imagePullSecrets: []
# Whether the agent may read the Secrets and pod logs of all namespaces, or only those that `fluvial member grants` names.
# `auto` is false, except in an installation that already may. Tools that only render the chart, such as Argo CD, cannot tell.
readAllSecrets: auto
# The kubelet's root directory.
kubelet: /var/lib/kubelet
# Each node's cache tier: MEDIUM=DIR or MEDIUM=DIR:BYTES, with DIR below `folder`.
tier: SSD=/var/lib/fluvial/cache
# The host directory for each node's identity and cache.
folder: /var/lib/fluvial
# The host directory that datasets may use through `local://`. It is only read.
local: /var/lib/fluvial/local
# Lets an existing Fluid keep serving its Datasets, and registers them with the hub.
adopt: false
# Lets the agent act as an admission check of Kueue, which holds jobs until their datasets are cached.
kueue: false
# Turns on the read-only S3 endpoint: the URL at which clients reach port 7464 of the Service `fluvial-member`, such as
# http://fluvial-member.fluvial-system.svc:7464.
s3Url: ""
# Exposes the agent with a LoadBalancer Service: the HOST:PORT at which other clusters reach it, such as a.example.com:7462.
# Data between two clusters passes through a hub unless one of them has such an address.
publicAddress: ""
# Annotations of that Service, such as those that choose an internal load balancer or a reserved address.
publicAnnotations: {}
# The external cache engines that runtimes may start. Any entry lets the agent create privileged pods in its namespace.
#   juicefs: { image: "juicedata/mount:ce-v1.3.0" }
#   alluxio: { image: "alluxio/alluxio-dev:2.9.0" }
#   vineyard: { image: IMAGE }    # built from deploy/engines/images/vineyard
#   profiles: true    # ThinRuntimeProfiles and CacheRuntimeClasses
engines: {}
# The proxy for hubs, other clusters and https:// sources, such as http://USER:PASSWORD@proxy.example.com:3128.
httpsProxy: ""
# Further hosts and networks to reach without it, separated by commas. Services and clouds' metadata servers always are.
noProxy: ""
# Adds a NetworkPolicy that admits the agents' ports and nothing else, and lets them connect anywhere.
networkPolicy: false

# These apply to the cluster's agent and the node agents.
#
# Their priority class, and that of engines. Only system-node-critical makes the kubelet shield them, and their mount processes, from
# the OOM killer. The first value wins.
priorityClassName: ""
priorityClass: system-node-critical
# Such as {limits: {cpu: "2", memory: 1Gi}}. An agent plans for 640Mi; mount processes are not counted. It wins over the next three.
resources: {}
cpuRequest: 100m
memoryRequest: 256Mi
limits: {}
# Further environment variables, such as [{name: RUST_LOG, value: debug}].
env: []
serviceAccount:
  # For both service accounts, fluvial-member and fluvial-node, such as eks.amazonaws.com/role-arn.
  annotations: {}
# Further labels of their pods, such as azure.workload.identity/use: "true".
podLabels: {}

# A claim for the journals and listings of the cluster's agent, which are otherwise in an emptyDir. Set a size, such as 100Gi, before
# you copy millions of objects. The plan of a sync says how much it needs.
storage:
  size: ""
  # Default: the cluster's default class.
  className: null

# Where the cluster's agent runs.
nodeSelector: {}
tolerations: []
affinity: {}

# The node agents. Pods on nodes without one get a sidecar.
node:
  nodeSelector: {}
  # Default: all taints.
  tolerations: []
  affinity: {}
  # Wins over `resources`.
  resources: {}

# What the agent adds to users' namespaces: the exporters of pvc:// sources, sidecars, and the init containers that download.
helperPods:
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { cpu: "1", memory: 512Mi }
  # Variables with plain values. Engines get them too.
  env: []
  # Secrets that each of those namespaces has.
  imagePullSecrets: []
  # Only for exporters, since the others run in users' pods.
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
