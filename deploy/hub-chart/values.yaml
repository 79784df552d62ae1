# The image with the program `fluvial` as its entrypoint: a reference, or {repository, tag} in place of all of it.
image: fluvial:0.6.0
# Such as [{name: registry}].
imagePullSecrets: []
# 1, 3 or 5. Before you lower it, run `fluvial hub remove` for the hubs of the last pods.
replicas: 3
# Where agents and users outside this cluster reach the Service, such as [hub.example.com:7461]. Default: its name in
# the cluster.
publicAddresses: []
# Further host names and IP addresses for the hubs' certificates.
names: []
trustDomain: fluvial.local
# With false, a new fleet gets the AccessGrant "open", which lets every namespace use every place.
separateTeams: true
# The bytes per second that each hub relays between agents that cannot reach each other, or unlimited, or off. Default: 100Mi.
relayLimit: ""
# Where the hubs are, such as {topology.kubernetes.io/region: eu}. They relay only for namespaces that are granted such a place.
relayLabels: {}
# Further arguments of `fluvial hub run`, such as [--certificate-lifetime=48h], and environment variables.
extraArgs: []
env: []
# Adds a NetworkPolicy that admits the hubs' port and nothing else, and lets them connect anywhere.
networkPolicy: false

service:
  # A load balancer in front of it must pass TLS through.
  type: ClusterIP
  port: 7461
  nodePort: null
  annotations: {}

# Each hub's volume. Use SSDs. An upgrade cannot change these: see "Growing the volumes" in docs/guides/deploying-hubs.md.
storage:
  size: 10Gi
  # Default: the cluster's default class.
  className: null

snapshots:
  # An existing PersistentVolumeClaim. Snapshots are saved once this and `passwordSecret` are set.
  claim: ""
  # An existing Secret with the key `password`. Keep a copy outside the cluster.
  passwordSecret: ""
  schedule: "17 */6 * * *"
  keep: 28
  # A file on the claim from which a first pod with an empty volume creates the fleet. Needs `replicas: 1`.
  restore: ""
  resources:
    requests: { cpu: 100m, memory: 256Mi }

resources:
  requests: { cpu: 250m, memory: 256Mi }
# The first value wins.
priorityClassName: ""
priorityClass: ""
# Linux is always required. On nodes of several architectures, add the image's: {kubernetes.io/arch: amd64}.
nodeSelector: {}
tolerations: []
podAnnotations: {}
# Default: pods prefer different nodes and zones.
affinity: {}
# On OpenShift, a new installation leaves out the IDs 65532: see docs/guides/deploying-hubs.md.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise each start would make the hub's keys readable by the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
