# `fluvial member manifest` fills in the same values by its options.

# A hub, https://HOST:PORT.
hub: ""
# What `fluvial token create --cluster NAME` gives: good for one cluster, once, for a quarter of an hour.
token: ""
# The image with the program `fluvial` as its entrypoint.
image: fluvial:0.1.0
# The folder of the nodes' kubelets.
kubelet: /var/lib/kubelet
# The cache of each node: MEDIUM=DIR or MEDIUM=DIR:BYTES, in a folder of the machine that `folder` holds.
tier: SSD=/var/lib/fluvial/cache
# Where the nodes keep their identity and their cache.
folder: /var/lib/fluvial
# The folder of each node that datasets may show by `local://`; it is only read.
local: /var/lib/fluvial/local
# Where Fluid runs: leave its Datasets to it, and tell the hub of them.
adopt: false
# Turns on the read-only S3 endpoint: the URL at which clients reach port 7464 of the Service `fluvial-member`, such as
# http://fluvial-member.fluvial-system.svc:7464.
s3Url: ""
# The external cache engines that runtimes may start. Any entry lets the agent create privileged pods in its namespace.
#   juicefs: { image: IMAGE }
#   alluxio: { image: IMAGE }
#   vineyard: { image: IMAGE, masterImage: ETCD-IMAGE }
#   profiles: true    # ThinRuntimeProfiles and CacheRuntimeClasses
engines: {}
# The priority class of all pods. Only this one makes the kubelet shield them, and their mount processes, from the OOM killer.
priorityClass: system-node-critical
# What each pod requests.
cpuRequest: 100m
memoryRequest: 256Mi
# The limits of each pod, such as {cpu: "2", memory: 1Gi}. An agent plans for 640Mi; mount processes are not counted.
limits: {}
