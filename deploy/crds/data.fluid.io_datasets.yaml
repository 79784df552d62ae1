# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: datasets.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: Dataset
    listKind: DatasetList
    plural: datasets
    singular: dataset
    categories:
    - fluid
    shortNames:
    - dataset
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            properties:
              mounts:
                type: array
                items:
                  description: One source of a dataset, mounted at a path of its tree.
                  type: object
                  properties:
                    mountPoint:
                      description: The source's location, such as `s3://BUCKET/PREFIX`, `pvc://CLAIM` or `local:///DIRECTORY`.
                      type: string
                      minLength: 5
                    name:
                      description: The name of its directory in the dataset, unless `path` is set.
                      type: string
                    path:
                      description: Where the source appears in the dataset; empty means `/<name>`, and `/` is the dataset's root.
                      type: string
                    options:
                      description: Settings of the storage backend or the engine, such as `endpoint` and `region`.
                      type: object
                      additionalProperties:
                        type: string
                    encryptOptions:
                      description: Options whose values are in Secrets, such as access keys.
                      type: array
                      items:
                        description: An option whose value is kept in a Secret.
                        type: object
                        properties:
                          name:
                            type: string
                          valueFrom:
                            description: Where the value of a secret option is.
                            type: object
                            properties:
                              secretKeyRef:
                                description: A key of a Secret.
                                type: object
                                properties:
                                  name:
                                    type: string
                                  key:
                                    type: string
                                  namespace:
                                    description: Only where the referring object has no namespace of its own; `default` if empty.
                                    type: string
                                  cluster:
                                    description: The cluster whose API server stores the Secret; only its agent reads it. If empty, the hub stores it.
                                    type: string
                                required:
                                - name
                        required:
                        - name
                    readOnly:
                      description: Nothing is written to this source, whatever the dataset's access modes.
                      type: boolean
                    shared:
                      type: boolean
                    include:
                      description: Only files that match one of these patterns, as in `.gitignore`, belong to the dataset. All if empty.
                      type: array
                      items:
                        type: string
                    exclude:
                      description: Files and directories to leave out, as in `.gitignore`. Takes precedence over `include`.
                      type: array
                      items:
                        type: string
                    followLinks:
                      description: In a folder or claim, a symbolic link stands for the file or directory that it points to.
                      type: boolean
                    cloud:
                      description: The cloud that it is in, for Links and their prices. By default that of a Storage around it, or of its address.
                      type: string
                    region:
                      description: Its region in that cloud.
                      type: string
                  required:
                  - mountPoint
              sharedOptions:
                type: object
                additionalProperties:
                  type: string
              sharedEncryptOptions:
                type: array
                items:
                  description: An option whose value is kept in a Secret.
                  type: object
                  properties:
                    name:
                      type: string
                    valueFrom:
                      description: Where the value of a secret option is.
                      type: object
                      properties:
                        secretKeyRef:
                          description: A key of a Secret.
                          type: object
                          properties:
                            name:
                              type: string
                            key:
                              type: string
                            namespace:
                              description: Only where the referring object has no namespace of its own; `default` if empty.
                              type: string
                            cluster:
                              description: The cluster whose API server stores the Secret; only its agent reads it. If empty, the hub stores it.
                              type: string
                          required:
                          - name
                  required:
                  - name
              accessModes:
                type: array
                items:
                  type: string
              placement:
                type: string
                enum:
                - Exclusive
                - ''
                - Shared
              nodeAffinity:
                type: object
                properties:
                  required:
                    type: object
                    properties:
                      nodeSelectorTerms:
                        type: array
                        items:
                          type: object
                          properties:
                            matchExpressions:
                              type: array
                              items:
                                type: object
                                properties:
                                  key:
                                    type: string
                                  operator:
                                    type: string
                                  values:
                                    type: array
                                    items:
                                      type: string
                                required:
                                - key
                                - operator
                            matchFields:
                              type: array
                              items:
                                type: object
                                properties:
                                  key:
                                    type: string
                                  operator:
                                    type: string
                                  values:
                                    type: array
                                    items:
                                      type: string
                                required:
                                - key
                                - operator
                    required:
                    - nodeSelectorTerms
                description: The nodes that may cache a dataset.
              tolerations:
                type: array
                items:
                  type: object
                  properties:
                    effect:
                      type: string
                    key:
                      type: string
                    operator:
                      type: string
                    tolerationSeconds:
                      type: integer
                      format: int64
                    value:
                      type: string
              dataRestoreLocation:
                type: object
                properties:
                  path:
                    type: string
                    description: '`local://DIR` or `pvc://CLAIM/DIR`.'
                  nodeName:
                    type: string
                    description: 'With `local://`: the node.'
                description: Where Fluid's backup of a dataset's metadata is.
              owner:
                type: object
                properties:
                  uid:
                    type: integer
                    format: int64
                  gid:
                    type: integer
                    format: int64
                  user:
                    type: string
                  group:
                    type: string
                description: The user that runs a process or owns files. All fields are required, but incomplete stored values are still read.
                required:
                - uid
                - gid
                - user
                - group
              runtimes:
                type: array
                items:
                  description: A runtime that serves a dataset.
                  type: object
                  properties:
                    name:
                      type: string
                    namespace:
                      type: string
                    category:
                      type: string
                    type:
                      type: string
                    masterReplicas:
                      type: integer
                      format: int32
                    replicas:
                      description: How many nodes of the cluster cache the dataset. Defaults to every node that reads it.
                      type: integer
                      format: int32
                    quotaBytes:
                      description: Maximum bytes of the dataset cached per node.
                      type: integer
                      format: int64
                      minimum: 0
                    adopted:
                      description: Fluid serves it, and not the cluster's agent.
                      type: boolean
                    engine:
                      description: The external engine that serves it, such as `juicefs`.
                      type: string
                    settings:
                      description: The runtime's fields that this engine honours.
                      type: object
                      additionalProperties:
                        type: string
            description: The desired state. Fields that only Kubernetes members act on are stored unchanged.
          status:
            type: object
            properties:
              phase:
                type: string
                description: The phases that Fluid's clients read.
              observedGeneration:
                type: integer
                format: int64
              root:
                type: string
                description: The manifest root of the current version.
              version:
                type: integer
                format: int64
                description: The number of the current version.
              nextVersion:
                type: integer
                format: int64
                description: The lowest number of a new version. A restored hub skips those that it may have given out since its snapshot.
              versions:
                type: array
                items:
                  description: One content that a dataset has had.
                  type: object
                  properties:
                    number:
                      description: Counts from 1, and is never given to another content.
                      type: integer
                      format: int64
                    time:
                      description: When it was first seen.
                      type: string
                      format: date-time
                    replacedTime:
                      description: When it last stopped being the current version.
                      type: string
                      format: date-time
                    root:
                      description: The manifest that is read. The first copy replaces it by one with digests.
                      type: string
                    aliases:
                      description: The roots of its other manifests, which know more or fewer digests.
                      type: array
                      items:
                        type: string
                    listing:
                      description: A short hash of its paths, sizes, times and modes.
                      type: string
                    digested:
                      description: Whether `root` has every file's digest.
                      type: boolean
                    lacksManifest:
                      description: It was adopted from a Storage that does not keep it, so its files are not known.
                      type: boolean
                    files:
                      type: integer
                      format: int64
                    directories:
                      type: integer
                      format: int64
                    bytes:
                      type: integer
                      format: int64
                    cause:
                      description: What first saw a version.
                      type: string
                    rewrites:
                      description: 'Part of its files'' ETags: see `status.rewrites`.'
                      type: integer
                      format: int64
                      maximum: 4294967295
                    tags:
                      type: array
                      items:
                        type: string
                    inUse:
                      description: A mount, Placement or job has pinned it.
                      type: boolean
                    restorePoint:
                      description: Set while the copies of a CopyRule keep its bytes.
                      type: object
                      properties:
                        protectedTime:
                          description: When the first copy had it.
                          type: string
                          format: date-time
                        supersededTime:
                          description: When the copies moved on to another version.
                          type: string
                          format: date-time
                        keepSeconds:
                          description: The rule's `keep`, which counts from then.
                          type: integer
                          format: int64
                          maximum: 4294967295
                      x-kubernetes-preserve-unknown-fields: true
                    madeBy:
                      description: The jobs that wrote it.
                      type: array
                      items:
                        description: A DataProcess that wrote a version. The record outlives it.
                        type: object
                        properties:
                          name:
                            type: string
                          uid:
                            type: string
                          creator:
                            type: string
                          time:
                            description: When it ended.
                            type: string
                            format: date-time
                          inputs:
                            type: array
                            items:
                              description: A version of a dataset in the same namespace.
                              type: object
                              properties:
                                dataset:
                                  type: string
                                uid:
                                  description: 'The dataset''s uid: a later one of the same name has other versions.'
                                  type: string
                                version:
                                  type: integer
                                  format: int64
                                root:
                                  type: string
                              x-kubernetes-preserve-unknown-fields: true
                        x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-preserve-unknown-fields: true
                description: The history, in the order of the numbers.
              rollback:
                type: object
                properties:
                  version:
                    type: integer
                    format: int64
                  time:
                    type: string
                    format: date-time
                description: Keeps a version current, whatever the sources have.
                x-kubernetes-preserve-unknown-fields: true
              placedVersions:
                type: object
                description: The number that each Placement's `version` named at first, by `UID@REF`.
                additionalProperties:
                  type: integer
                  format: int64
              rewrites:
                type: integer
                format: int64
                maximum: 4294967295
                description: How often files were found rewritten with the same size and time, which ETags would otherwise not show.
              earlierUids:
                type: array
                items:
                  type: string
                description: The uids that the dataset had before it was renamed.
              digested:
                type: boolean
                description: Whether every file's digest is part of `root`, or only sizes and times as listed.
              totalBytes:
                type: integer
                format: int64
              files:
                type: integer
                format: int64
              directories:
                type: integer
                format: int64
              sourceCluster:
                type: string
                description: The cluster that reads `spec.mounts`.
              sourceFolders:
                type: array
                items:
                  description: Where a dataset's folder was found. It stays with that machine and file system.
                  type: object
                  properties:
                    uri:
                      type: string
                    cluster:
                      type: string
                    machine:
                      description: The rest is empty until an agent has said it. This is the machine's boot and view of mounts.
                      type: string
                    mountPoint:
                      type: string
                    fileSystem:
                      description: The type of the file system, such as `ext4`.
                      type: string
                    place:
                      description: Its path in that file system.
                      type: object
                      properties:
                        kind:
                          description: The kinds of stores that Fluvial writes to.
                          type: string
                        server:
                          description: The server, or for a folder its machine or file system. Empty if it is not known.
                          type: string
                        bucket:
                          type: string
                        path:
                          description: Empty for the top, otherwise with a leading and without a trailing slash.
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                    isNetwork:
                      description: The file system is on a server, so other machines may have the same folder.
                      type: boolean
                  x-kubernetes-preserve-unknown-fields: true
                description: Where the folders among them are.
              outside:
                type: array
                items:
                  description: A source, a copy or a cache outside the namespace's AccessGrants.
                  type: object
                  properties:
                    kind:
                      description: '`source`, `home`, `mirror` or `cache`.'
                      type: string
                    cluster:
                      type: string
                    storage:
                      type: string
                    uri:
                      type: string
                    bytes:
                      description: The space that a copy takes.
                      type: integer
                      format: int64
                    reason:
                      description: Which grant is missing.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: The places with its files that the namespace is not granted.
              scannedTime:
                type: string
                format: date-time
              scannedRoot:
                type: string
                description: The manifest root from the last scan of the sources. `root` is kept as long as this does not change.
              unscannedBackup:
                type: object
                properties:
                  listing:
                    type: string
                    description: The `listing` of the version that they will be.
                  alias:
                    type: string
                    description: The snapshot's root, which becomes an alias of that version.
                description: The files that a backup read before any scan had seen them.
                x-kubernetes-preserve-unknown-fields: true
              rescanHandled:
                type: string
                description: The last handled value of the annotation `fluvial.io/rescan-requested`.
              sourceChanges:
                type: integer
                format: int64
                description: Counts change notifications from the sources. Several between two scans may count as one.
              listingChanges:
                type: integer
                format: int64
                description: The value of `sourceChanges` when the running scan started.
              listedChanges:
                type: integer
                format: int64
                description: The value of `sourceChanges` when the last scan started. Later changes may be missing from it.
              reportedChanges:
                type: array
                items:
                  description: The notifications that count as one value of `sourceChanges`.
                  type: object
                  properties:
                    number:
                      type: integer
                      format: int64
                    prefixes:
                      description: Each changed path of the dataset begins with one of these.
                      type: array
                      items:
                        type: string
                    updates:
                      description: How often they were added to. The more often, the shorter new ones are.
                      type: integer
                      format: int64
                      maximum: 4294967295
                  x-kubernetes-preserve-unknown-fields: true
                description: Where the latest of those changes are. One that is missing here may be anywhere.
              queueCursor:
                type: string
                description: How far the notifications from the sources' queues have been counted.
              fullScanTime:
                type: string
                format: date-time
                description: When the sources were last listed in full, if scans since have listed only the reported changes.
              scansRequested:
                type: integer
                format: int64
                description: Counts the scans that operations have asked for.
              scansAnswered:
                type: integer
                format: int64
                description: The value of `scansRequested` when the last scan began that has succeeded or failed.
              report:
                type: object
                properties:
                  failed:
                    type: integer
                    format: int64
                    description: Files that could not be read or written, or are damaged.
                  leftOut:
                    type: integer
                    format: int64
                    description: Entries that a dataset cannot hold, or that vanished.
                  reasons:
                    type: object
                    additionalProperties:
                      type: integer
                      format: int64
                    description: The number of rows for each reason.
                  examples:
                    type: array
                    items:
                      type: string
                    description: The first few files that failed; if none did, the first that were left out.
                  rowsRoot:
                    type: string
                    description: The blocks that hold all rows.
                description: What the last scan left out or found unreadable; `fluvial dataset report` lists it.
                x-kubernetes-preserve-unknown-fields: true
              cutover:
                type: object
                properties:
                  storage:
                    type: string
                  source:
                    type: object
                    properties:
                      mountPoint:
                        type: string
                        description: The source's location, such as `s3://BUCKET/PREFIX`, `pvc://CLAIM` or `local:///DIRECTORY`.
                      name:
                        type: string
                        description: The name of its directory in the dataset, unless `path` is set.
                      path:
                        type: string
                        description: Where the source appears in the dataset; empty means `/<name>`, and `/` is the dataset's root.
                      options:
                        type: object
                        description: Settings of the storage backend or the engine, such as `endpoint` and `region`.
                        additionalProperties:
                          type: string
                      encryptOptions:
                        type: array
                        items:
                          description: An option whose value is kept in a Secret.
                          type: object
                          properties:
                            name:
                              type: string
                            valueFrom:
                              description: Where the value of a secret option is.
                              type: object
                              properties:
                                secretKeyRef:
                                  description: A key of a Secret.
                                  type: object
                                  properties:
                                    name:
                                      type: string
                                    key:
                                      type: string
                                    namespace:
                                      description: Only where the referring object has no namespace of its own; `default` if empty.
                                      type: string
                                    cluster:
                                      description: The cluster whose API server stores the Secret; only its agent reads it. If empty, the hub stores it.
                                      type: string
                                  x-kubernetes-preserve-unknown-fields: true
                              x-kubernetes-preserve-unknown-fields: true
                          x-kubernetes-preserve-unknown-fields: true
                        description: Options whose values are in Secrets, such as access keys.
                      readOnly:
                        type: boolean
                        description: Nothing is written to this source, whatever the dataset's access modes.
                      shared:
                        type: boolean
                      include:
                        type: array
                        items:
                          type: string
                        description: Only files that match one of these patterns, as in `.gitignore`, belong to the dataset. All if empty.
                      exclude:
                        type: array
                        items:
                          type: string
                        description: Files and directories to leave out, as in `.gitignore`. Takes precedence over `include`.
                      followLinks:
                        type: boolean
                        description: In a folder or claim, a symbolic link stands for the file or directory that it points to.
                      cloud:
                        type: string
                        description: The cloud that it is in, for Links and their prices. By default that of a Storage around it, or of its address.
                      region:
                        type: string
                        description: Its region in that cloud.
                    description: The mirror, with the options and Secrets of its Storage. Each pattern in `exclude` is one path that is not the dataset's.
                    x-kubernetes-preserve-unknown-fields: true
                  replaces:
                    type: array
                    items:
                      type: string
                    description: The sources of the spec at the time, each as `URI=PATH`.
                  previousCluster:
                    type: string
                    description: The cluster that read them.
                  time:
                    type: string
                    format: date-time
                  oldSources:
                    type: object
                    properties:
                      root:
                        type: string
                        description: The manifest of the files that were cut over, and their number.
                      files:
                        type: integer
                        format: int64
                      executor:
                        type: string
                        description: The cluster whose agent made the last pass.
                      patterns:
                        type: array
                        items:
                          description: The `include` and `exclude` of a source.
                          type: object
                          properties:
                            include:
                              type: array
                              items:
                                type: string
                            exclude:
                              type: array
                              items:
                                type: string
                          x-kubernetes-preserve-unknown-fields: true
                        description: The patterns that each source had.
                    description: The sources of the spec as they were when the dataset left them.
                    x-kubernetes-preserve-unknown-fields: true
                description: The mirror that is read in place of `spec.mounts`.
                x-kubernetes-preserve-unknown-fields: true
              writeHold:
                type: object
                properties:
                  operation:
                    type: string
                    description: The uid of the DataMigrate.
                  id:
                    type: string
                    description: Never used again, so that an old confirmation counts for nothing.
                  hasWriters:
                    type: boolean
                  waitingFor:
                    type: array
                    items:
                      type: string
                    description: The first few writers that have not confirmed.
                  confirmedTime:
                    type: string
                    format: date-time
                    description: Since when all have.
                description: A cutover's request that Fluvial's writers stand still, and their answer.
                x-kubernetes-preserve-unknown-fields: true
              removal:
                type: object
                properties:
                  copies:
                    type: array
                    items:
                      type: string
                    description: Each copy as `STORAGE=URI`.
                  scan:
                    type: integer
                    format: int64
                    description: The value of `scansAnswered` that it waits for.
                  requestedTime:
                    type: string
                    format: date-time
                  refusal:
                    type: string
                    description: Why the copies were kept.
                  verify:
                    type: array
                    items:
                      type: string
                    description: 'With a refusal: the Storages whose copies must be verified before the request is repeated.'
                  isAll:
                    type: boolean
                    description: The dataset gives up its files, so nothing has to stay.
                  verified:
                    type: array
                    items:
                      type: string
                    description: The copies that stay and were verified for this request.
                  checkOnly:
                    type: boolean
                    description: Nothing is removed until the request is repeated.
                  approvedTime:
                    type: string
                    format: date-time
                    description: 'With `checkOnly`: when all checks had passed.'
                description: A request to remove copies, which is being checked or was refused.
                x-kubernetes-preserve-unknown-fields: true
              writesNoticed:
                type: string
                description: The write state reported by writable mounts when it was last counted in `sourceChanges`.
              firstSync:
                type: string
                description: The uid of the sync whose pass is to make the first version, so that the first scan need not ask about each object.
              topMode:
                type: integer
                format: int64
                maximum: 4294967295
                description: The permission bits of the top directory at the last scan, unless they are 0755.
              homes:
                type: array
                items:
                  description: A copy of record in a Storage.
                  type: object
                  properties:
                    storage:
                      type: string
                    storageUid:
                      description: The uid of the Storage that it was made in.
                      type: string
                    cluster:
                      type: string
                    uri:
                      type: string
                    server:
                      description: The server of its bucket, as its Storage names it.
                      type: string
                    root:
                      description: The manifest root that was verified there; empty until one is.
                      type: string
                    bytes:
                      type: integer
                      format: int64
                    files:
                      type: integer
                      format: int64
                    state:
                      description: Whether a home may be read.
                      type: string
                    verifiedTime:
                      type: string
                      format: date-time
                    seenTime:
                      description: When an agent last found that it is there, if that was after `verifiedTime`.
                      type: string
                      format: date-time
                    absence:
                      description: Why it cannot be read at present. It does not count then, whatever its state.
                      type: object
                      properties:
                        reason:
                          description: |-
                            `Unreachable`, or `Missing` for a copy whose Storage answers and has none of its files. A Storage has the reason of its
                            failure, such as `AccessDenied` or `NoAgent`.
                          type: string
                        message:
                          type: string
                        since:
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    rule:
                      description: The CopyRule that made it, and may remove it.
                      type: string
                    operation:
                      description: The uid of the operation that made it.
                      type: string
                    mirror:
                      description: Whether it is updated in place, and may share its directory with other files.
                      type: boolean
                    kept:
                      description: The roots of the versions that it keeps, which are read from it together with the files that were set aside.
                      type: array
                      items:
                        type: string
                    keptBytes:
                      description: The size of those files.
                      type: integer
                      format: int64
                    keeping:
                      description: The work on the versions that a home keeps.
                      type: object
                      properties:
                        area:
                          description: 'For an adopted copy: the name of the directory that has the files which are set aside.'
                          type: string
                        writtenFor:
                          description: The roots for which files may have been set aside.
                          type: array
                          items:
                            type: string
                        damaged:
                          description: The kept roots that lack files, each with the path of one.
                          type: object
                          additionalProperties:
                            type: string
                        lacking:
                          description: The tagged versions of which it was found to lack files, each with the roots that it had then.
                          type: object
                          additionalProperties:
                            type: array
                            items:
                              type: string
                        fillsStorage:
                          description: The mirror is the whole Storage, so nothing can be set aside.
                          type: boolean
                        pass:
                          description: The DataMigrate whose pass is updating the mirror.
                          type: string
                        replacedBy:
                          description: The home, as `STORAGE=URI`, that is to take over its kept versions. It is removed afterwards.
                          type: string
                        maintenance:
                          description: An agent is removing or adding files that are set aside. Passes wait for it.
                          type: object
                          properties:
                            id:
                              description: Never used again, so that an old report counts for nothing.
                              type: string
                            cluster:
                              type: string
                            roots:
                              description: The versions whose files stay.
                              type: array
                              items:
                                type: string
                            from:
                              description: The home, as `STORAGE=URI`, from which the versions in `imports` are taken over.
                              type: string
                            imports:
                              type: array
                              items:
                                type: string
                            candidates:
                              description: 'In place of all that: the versions to compare with the home''s manifest, to see whether it has their files.'
                              type: array
                              items:
                                type: string
                          x-kubernetes-preserve-unknown-fields: true
                        failure:
                          description: Why the last maintenance failed.
                          type: object
                          properties:
                            attempt:
                              description: A hash of its circumstances. It is not repeated while they last.
                              type: string
                            message:
                              type: string
                          x-kubernetes-preserve-unknown-fields: true
                        excludedAsSource:
                          description: |-
                            Set for a mirror that has been the source: the paths that were not the dataset's then. The files that Fluvial did not
                            write at other paths are the dataset's again after the next cutover.
                          type: array
                          items:
                            type: string
                        protectedTime:
                          description: When it first had all that a CopyRule asks for. Its first verification is counted from then.
                          type: string
                          format: date-time
                        surplusTime:
                          description: Since when a rule or a drain wants to remove it. Only a later verification of its replacement allows that.
                          type: string
                          format: date-time
                        verifiedTime:
                          description: When its files and those of its kept versions were last read.
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    claim:
                      description: What the hub knows of the record in the Storage that says whose a copy is.
                      type: object
                      properties:
                        counter:
                          description: Rises with each pass, and each change of the copy's role or tags. The record's is never higher.
                          type: integer
                          format: int64
                        recorded:
                          description: A hash of the role and tags in the record; empty for a copy without tags.
                          type: string
                        writing:
                          description: The hash that an agent is recording, and the id of that request.
                          type: object
                          properties:
                            hash:
                              type: string
                            id:
                              description: Never used again, so that an old report counts for nothing.
                              type: string
                          x-kubernetes-preserve-unknown-fields: true
                        unconfirmed:
                          description: The hub was restored, and has not compared the record yet. Nothing is written to the copy until then.
                          type: boolean
                        conflict:
                          description: Why the copy is no longer this dataset's. Nothing is written to it until it is taken over.
                          type: string
                        caughtUp:
                          description: The conflict is that the copy was ahead of a restored hub, which has taken its newer description since.
                          type: boolean
                        hasReturned:
                          description: Its Storage has been away, and may have come back with older contents. The record is yet to be compared.
                          type: boolean
                        takenOver:
                          description: A user has taken it over, which the record does not say yet.
                          type: boolean
                        changedAt:
                          description: The counter of the last pass that is known to have had files to write or to compare.
                          type: integer
                          format: int64
                        description:
                          description: The state of a copy's description.
                          type: object
                          properties:
                            written:
                              description: The last entry that was written, if the next can follow it.
                              type: object
                              properties:
                                hash:
                                  description: A hash of what it says.
                                  type: string
                                basis:
                                  description: A hash of what all entries of its series have in common.
                                  type: string
                                number:
                                  type: integer
                                  format: int64
                                  maximum: 4294967295
                                roots:
                                  description: The manifests that it describes, the copy's own first.
                                  type: array
                                  items:
                                    type: string
                                time:
                                  type: string
                                  format: date-time
                              x-kubernetes-preserve-unknown-fields: true
                            writing:
                              description: An entry that an agent is writing.
                              type: object
                              properties:
                                entry:
                                  description: One entry of a series. Entry 0 has all manifest blocks, and each later one those that are new.
                                  type: object
                                  properties:
                                    hash:
                                      description: A hash of what it says.
                                      type: string
                                    basis:
                                      description: A hash of what all entries of its series have in common.
                                      type: string
                                    number:
                                      type: integer
                                      format: int64
                                      maximum: 4294967295
                                    roots:
                                      description: The manifests that it describes, the copy's own first.
                                      type: array
                                      items:
                                        type: string
                                    time:
                                      type: string
                                      format: date-time
                                  x-kubernetes-preserve-unknown-fields: true
                                cluster:
                                  type: string
                                assignment:
                                  description: The id of the assignment.
                                  type: string
                                deadline:
                                  type: string
                                  format: date-time
                              x-kubernetes-preserve-unknown-fields: true
                            failure:
                              description: Why the last write failed.
                              type: object
                              properties:
                                message:
                                  type: string
                                count:
                                  description: Failures since the last success.
                                  type: integer
                                  format: int64
                                  maximum: 4294967295
                                attempt:
                                  description: A hash of its circumstances. When they change, the write is tried again at once.
                                  type: string
                                retryTime:
                                  description: Unset once that time has passed.
                                  type: string
                                  format: date-time
                              x-kubernetes-preserve-unknown-fields: true
                            series:
                              description: The highest series that was begun.
                              type: integer
                              format: int64
                            adoptedFrom:
                              description: 'For an adopted copy: the time of the description that it was adopted from.'
                              type: string
                              format: date-time
                          x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-preserve-unknown-fields: true
              sourceAbsence:
                type: object
                properties:
                  reason:
                    type: string
                    description: |-
                      `Unreachable`, or `Missing` for a copy whose Storage answers and has none of its files. A Storage has the reason of its
                      failure, such as `AccessDenied` or `NoAgent`.
                  message:
                    type: string
                  since:
                    type: string
                    format: date-time
                description: Why the sources cannot be reached at present, if that is known without a scan.
                x-kubernetes-preserve-unknown-fields: true
              protection:
                type: object
                properties:
                  rules:
                    type: array
                    items:
                      description: One rule's part.
                      type: object
                      properties:
                        rule:
                          description: The name of the CopyRule; empty for a drain of a dataset without one.
                          type: string
                        observed:
                          description: The rule's uid and generation, as `UID/GENERATION`.
                          type: string
                        wanted:
                          type: integer
                          format: int64
                          maximum: 4294967295
                        storages:
                          description: The Storages that have its copies, or are to get them.
                          type: array
                          items:
                            type: string
                        problem:
                          description: Why it is not met.
                          type: string
                        stalled:
                          description: That will not change without a user.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                  version:
                    type: integer
                    format: int64
                    description: The version that all copies are brought to. A later one is taken on once one of them has it.
                  previous:
                    type: integer
                    format: int64
                    description: The version before it, unless a user has accepted this one with a sync or a cutover.
                  files:
                    type: integer
                    format: int64
                    description: The number of its files.
                  peak:
                    type: object
                    properties:
                      files:
                        type: integer
                        format: int64
                      time:
                        type: string
                        format: date-time
                    description: The most files that the copies have had lately, and since when they have fewer.
                    x-kubernetes-preserve-unknown-fields: true
                  alarm:
                    type: string
                    description: 'Set while the copies do not follow a change that looks like damage: what it is, and how to accept it or to go back.'
                  awaitedScan:
                    type: integer
                    format: int64
                    description: The value of `scansAnswered` from which a new rule can be met.
                  tasks:
                    type: array
                    items:
                      description: The work on the copy in one Storage.
                      type: object
                      properties:
                        storage:
                          type: string
                        operation:
                          description: The name of its latest DataMigrate.
                          type: string
                        running:
                          type: boolean
                        readsSource:
                          description: It syncs from the sources, or has failed to. No other copy does so meanwhile.
                          type: boolean
                        runs:
                          description: The operations since the copy was last complete, without retries.
                          type: integer
                          format: int64
                          maximum: 4294967295
                        failures:
                          description: How many operations in a row have failed, and the reason and message of the last.
                          type: integer
                          format: int64
                          maximum: 4294967295
                        reason:
                          type: string
                        message:
                          type: string
                        failedVersion:
                          description: The dataset's version then. Another ends the back-off.
                          type: integer
                          format: int64
                        retryTime:
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    description: The latest operation for each Storage.
                  drainProblem:
                    type: string
                    description: Why a copy in a Storage that is being drained has not left yet.
                  drainStalled:
                    type: boolean
                    description: That will not change without a user.
                  scanTime:
                    type: string
                    format: date-time
                    description: When the sources are listed next.
                  nextTime:
                    type: string
                    format: date-time
                    description: When a delay ends or a verification is due.
                description: The copies that the hub keeps by itself.
                x-kubernetes-preserve-unknown-fields: true
              sourceSites:
                type: object
                description: Where the sources that are on servers are known to be, by their path in the dataset.
                additionalProperties:
                  type: object
                  properties:
                    cluster:
                      type: string
                    cloud:
                      type: string
                    region:
                      type: string
                    assumed:
                      type: boolean
                      description: Nothing says where the store is. The cluster that lists it stands in for caps and windows, but not for prices.
                  description: A place. Whatever is not known of it is empty.
                  x-kubernetes-preserve-unknown-fields: true
              engines:
                type: array
                items:
                  description: An external engine that serves a dataset in one cluster.
                  type: object
                  properties:
                    cluster:
                      type: string
                    name:
                      description: Such as `alluxio`, or `thin/PROFILE`.
                      type: string
                    version:
                      description: As the running engine reports it.
                      type: string
                    ready:
                      type: boolean
                    message:
                      description: Why it is not ready.
                      type: string
                    source:
                      description: Scans, migrations and backups read the dataset through it.
                      type: boolean
                    desiredWorkers:
                      type: integer
                      format: int64
                      maximum: 4294967295
                    readyWorkers:
                      type: integer
                      format: int64
                      maximum: 4294967295
                    readyMasters:
                      type: integer
                      format: int64
                      maximum: 4294967295
                    readyClients:
                      type: integer
                      format: int64
                      maximum: 4294967295
                    restarts:
                      description: How often its components on the connected nodes have exited. A replaced pod counts from zero.
                      type: integer
                      format: int64
                      maximum: 4294967295
                    lastExit:
                      description: The time of the latest exit, the component and its node, and its last log line.
                      type: string
                    objects:
                      description: The number of named objects, if it holds objects instead of files.
                      type: integer
                      format: int64
                    settings:
                      description: The runtime's fields that have an effect.
                      type: object
                      additionalProperties:
                        type: string
                    ignoredFields:
                      description: The runtime's fields that have none.
                      type: array
                      items:
                        type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: The external engines. In all other clusters the native cache serves.
              operationRef:
                type: object
                description: Running operations by kind, names joined by commas.
                additionalProperties:
                  type: string
              ufsTotal:
                type: string
                description: '`totalBytes` in human-readable form.'
              fileNum:
                type: string
                description: '`files` as text.'
              cacheStates:
                type: object
                additionalProperties:
                  type: string
              conditions:
                type: array
                items:
                  description: One observed aspect of an object.
                  type: object
                  properties:
                    type:
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`, as Kubernetes spells them.'
                      type: string
                    observedGeneration:
                      type: integer
                      format: int64
                    reason:
                      type: string
                    message:
                      type: string
                    lastTransitionTime:
                      description: When `status` last changed. Conditions that Fluid's controllers wrote may lack it.
                      type: string
                      format: date-time
                  x-kubernetes-preserve-unknown-fields: true
              mounts:
                type: array
                items:
                  description: One source of a dataset, mounted at a path of its tree.
                  type: object
                  properties:
                    mountPoint:
                      description: The source's location, such as `s3://BUCKET/PREFIX`, `pvc://CLAIM` or `local:///DIRECTORY`.
                      type: string
                    name:
                      description: The name of its directory in the dataset, unless `path` is set.
                      type: string
                    path:
                      description: Where the source appears in the dataset; empty means `/<name>`, and `/` is the dataset's root.
                      type: string
                    options:
                      description: Settings of the storage backend or the engine, such as `endpoint` and `region`.
                      type: object
                      additionalProperties:
                        type: string
                    encryptOptions:
                      description: Options whose values are in Secrets, such as access keys.
                      type: array
                      items:
                        description: An option whose value is kept in a Secret.
                        type: object
                        properties:
                          name:
                            type: string
                          valueFrom:
                            description: Where the value of a secret option is.
                            type: object
                            properties:
                              secretKeyRef:
                                description: A key of a Secret.
                                type: object
                                properties:
                                  name:
                                    type: string
                                  key:
                                    type: string
                                  namespace:
                                    description: Only where the referring object has no namespace of its own; `default` if empty.
                                    type: string
                                  cluster:
                                    description: The cluster whose API server stores the Secret; only its agent reads it. If empty, the hub stores it.
                                    type: string
                                x-kubernetes-preserve-unknown-fields: true
                            x-kubernetes-preserve-unknown-fields: true
                        x-kubernetes-preserve-unknown-fields: true
                    readOnly:
                      description: Nothing is written to this source, whatever the dataset's access modes.
                      type: boolean
                    shared:
                      type: boolean
                    include:
                      description: Only files that match one of these patterns, as in `.gitignore`, belong to the dataset. All if empty.
                      type: array
                      items:
                        type: string
                    exclude:
                      description: Files and directories to leave out, as in `.gitignore`. Takes precedence over `include`.
                      type: array
                      items:
                        type: string
                    followLinks:
                      description: In a folder or claim, a symbolic link stands for the file or directory that it points to.
                      type: boolean
                    cloud:
                      description: The cloud that it is in, for Links and their prices. By default that of a Storage around it, or of its address.
                      type: string
                    region:
                      description: Its region in that cloud.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
              runtimes:
                type: array
                items:
                  description: A runtime that serves a dataset.
                  type: object
                  properties:
                    name:
                      type: string
                    namespace:
                      type: string
                    category:
                      type: string
                    type:
                      type: string
                    masterReplicas:
                      type: integer
                      format: int32
                    replicas:
                      description: How many nodes of the cluster cache the dataset. Defaults to every node that reads it.
                      type: integer
                      format: int32
                    quotaBytes:
                      description: Maximum bytes of the dataset cached per node.
                      type: integer
                      format: int64
                    adopted:
                      description: Fluid serves it, and not the cluster's agent.
                      type: boolean
                    engine:
                      description: The external engine that serves it, such as `juicefs`.
                      type: string
                    settings:
                      description: The runtime's fields that this engine honours.
                      type: object
                      additionalProperties:
                        type: string
                  x-kubernetes-preserve-unknown-fields: true
              datasetRef:
                type: array
                items:
                  type: string
              hcfs:
                type: object
                properties:
                  endpoint:
                    type: string
                  underlayerFileSystemVersion:
                    type: string
                description: Where Hadoop's clients reach a dataset.
                x-kubernetes-preserve-unknown-fields: true
              dataLoadRef:
                type: string
              dataBackupRef:
                type: string
            description: |-
              The observed state of the dataset. Sizes and counts are numeric; the string forms that Fluid's clients read are
              separate fields.
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
        description: 'A dataset: a tree of files with sources, homes and caches.'
    additionalPrinterColumns:
    - name: Ufs Total Size
      type: string
      jsonPath: .status.ufsTotal
    - name: Cached
      type: string
      jsonPath: .status.cacheStates.cached
    - name: Cache Capacity
      type: string
      jsonPath: .status.cacheStates.cacheCapacity
    - name: Cached Percentage
      type: string
      jsonPath: .status.cacheStates.cachedPercentage
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: HCFS URL
      type: string
      jsonPath: .status.hcfs.endpoint
      priority: 10
    - name: TOTAL FILES
      type: string
      jsonPath: .status.fileNum
      priority: 11
    - name: CACHE HIT RATIO
      type: string
      jsonPath: .status.cacheStates.cacheHitRatio
      priority: 10
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Root
      type: string
      jsonPath: .status.root
      priority: 11
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    subresources:
      status: {}
