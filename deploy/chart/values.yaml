# `fluvial member manifest` sets the same values from its flags.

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
image: fluvial:0.1.0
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
# The external cache engines that runtimes may start. Any entry lets the agent create privileged pods in its namespace.
#   juicefs: { image: "juicedata/mount:ce-v1.3.0" }
#   alluxio: { image: "alluxio/alluxio-dev:2.9.0" }
#   vineyard: { image: IMAGE }    # built from deploy/engines/images/vineyard
#   profiles: true    # ThinRuntimeProfiles and CacheRuntimeClasses
engines: {}
# The priority class of the agent's and engines' pods. Only this one makes the kubelet shield them, and their mount processes, from the OOM killer.
priorityClass: system-node-critical
# The resource requests of each of the agent's pods.
cpuRequest: 100m
memoryRequest: 256Mi
# The limits of each pod, such as {cpu: "2", memory: 1Gi}. An agent plans for 640Mi; mount processes are not counted.
limits: {}
serviceAccount:
  # For both service accounts, fluvial-member and fluvial-node, such as eks.amazonaws.com/role-arn.
  annotations: {}
# Further labels of their pods, such as azure.workload.identity/use: "true".
podLabels: {}
