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
                      description: The name of the source's directory in the dataset, unless `path` is set.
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
                                    description: |-
                                      The Secret's namespace; `default` if empty. It applies only if the referring object has no namespace of its own,
                                      and to the Secret `NAMESPACE.NAME-options` in `fluvial-system` of an administrator's dataset.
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
                      description: In a folder or claim, treat a symbolic link as the file or directory that it points to.
                      type: boolean
                    cloud:
                      description: |-
                        The cloud that the source is in, for Links and their prices. By default it is taken from a Storage that contains
                        the source, or from the address.
                      type: string
                    region:
                      description: The source's region in that cloud.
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
                              description: |-
                                The Secret's namespace; `default` if empty. It applies only if the referring object has no namespace of its own,
                                and to the Secret `NAMESPACE.NAME-options` in `fluvial-system` of an administrator's dataset.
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
                    description: The node that has the directory, if `path` is `local://DIR`.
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
                      description: Fluid serves the dataset, instead of the cluster's agent.
                      type: boolean
                    engine:
                      description: The external engine that serves the dataset, such as `juicefs`.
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
                description: |-
                  The lowest number that a new version may get. A restored hub skips the numbers that may have been used since its
                  snapshot.
              versions:
                type: array
                items:
                  description: One version of a dataset's contents.
                  type: object
                  properties:
                    number:
                      description: The version's number, counted from 1. A number is never reused for different contents.
                      type: integer
                      format: int64
                    time:
                      description: When the version was first seen.
                      type: string
                      format: date-time
                    replacedTime:
                      description: When the version last stopped being current.
                      type: string
                      format: date-time
                    gaps:
                      description: The times in which other versions were current before the dataset returned to this one, oldest first.
                      type: array
                      items:
                        description: A time in which a version was not current.
                        type: object
                        properties:
                          from:
                            type: string
                            format: date-time
                          until:
                            type: string
                            format: date-time
                        x-kubernetes-preserve-unknown-fields: true
                    unscanned:
                      description: The time from the end of a reported run until the scan that found this version. The sources already had it then.
                      type: object
                      properties:
                        from:
                          type: string
                          format: date-time
                        until:
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    root:
                      description: |-
                        The root of the version's manifest. The first copy of the version replaces it by the root of a manifest with
                        digests.
                      type: string
                    aliases:
                      description: The roots of the version's other manifests, which differ only in the digests that they include.
                      type: array
                      items:
                        type: string
                    listing:
                      description: A short hash of the paths, sizes, times and modes of the version's files.
                      type: string
                    digested:
                      description: Whether `root` has every file's digest.
                      type: boolean
                    knownDigests:
                      description: The digests that the version's last scan took over from the version before it.
                      type: object
                      properties:
                        root:
                          type: string
                        missing:
                          description: At most this many files have no digest.
                          type: integer
                          format: int64
                      x-kubernetes-preserve-unknown-fields: true
                    commit:
                      description: The commit of the Hugging Face repository at which a scan found the version.
                      type: string
                    contentsRoot:
                      description: The root of the blocks that describe the version's tables and README.
                      type: string
                    contentsGaps:
                      description: What that description leaves out. Absent if it was made before this was counted.
                      type: object
                      properties:
                        omittedTables:
                          description: Tables for which the description had no room.
                          type: integer
                          format: int64
                        skippedFiles:
                          description: Files that are damaged, beyond a limit, or in a format that is not read.
                          type: integer
                          format: int64
                        unreadFiles:
                          description: Files that the budget did not reach, and that are assumed to be like their neighbours.
                          type: integer
                          format: int64
                        uncertainTables:
                          description: Tables whose columns may be missing or misnamed.
                          type: integer
                          format: int64
                        readmeTruncated:
                          description: The description has only the beginning of the README.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                    contentsEdition:
                      description: The edition of that description. If a release has a later one, it describes the version at the sources again.
                      type: integer
                      format: int64
                      maximum: 4294967295
                    lacksManifest:
                      description: The version was adopted from a Storage that does not keep it, so its list of files is unknown.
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
                      description: The kind of event that first revealed a version.
                      type: string
                    rewrites:
                      description: The value of `status.rewrites` for this version. It is part of the files' ETags.
                      type: integer
                      format: int64
                      maximum: 4294967295
                    tags:
                      type: array
                      items:
                        type: string
                    inUse:
                      description: A mount, Placement or job has pinned the version.
                      type: boolean
                    cachedIn:
                      description: Up to three clusters whose caches have received all of the version, and are to keep it.
                      type: array
                      items:
                        type: string
                    onlyCached:
                      description: 'Only caches have the version: no source and no copy does.'
                      type: boolean
                    lost:
                      description: Only caches had the version, and each of them lacks files of it now. Stopped nodes may bring those back.
                      type: boolean
                    awaitedScan:
                      description: |-
                        The number of the scan request that must be answered before the version's last cache is removed. That scan shows
                        whether the sources still have the version.
                      type: integer
                      format: int64
                    restorePoint:
                      description: Set while copies keep the version's files, for a CopyRule or so that a sync can be undone.
                      type: object
                      properties:
                        protectedTime:
                          description: When the first copy had the version.
                          type: string
                          format: date-time
                        supersededTime:
                          description: When the copies were updated to another version.
                          type: string
                          format: date-time
                        extendedTime:
                          description: |-
                            If set, `keepSeconds` counts from this time instead of `supersededTime`. It is the time of an adoption, or of
                            the next restore point once those in between are gone.
                          type: string
                          format: date-time
                        keepSeconds:
                          description: The `keep` of the rule or the sync in seconds, counted from `supersededTime`.
                          type: integer
                          format: int64
                          maximum: 4294967295
                        keptFor:
                          description: |-
                            What has made a restore point. All copies of a CopyRule keep its points. Those of a sync or a follower are only in
                            the copy that it has changed.
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                    madeBy:
                      description: The jobs that wrote the version.
                      type: array
                      items:
                        description: |-
                          A DataProcess or a reported run that wrote a version. This record stays after the DataProcess is deleted.
                          Reported runs of one job share a record, which has the uid of the first, the time of the last and the inputs of all.
                        type: object
                        properties:
                          name:
                            type: string
                          uid:
                            type: string
                          creator:
                            type: string
                          time:
                            description: When the process ended.
                            type: string
                            format: date-time
                          inputs:
                            type: array
                            items:
                              description: A version of a dataset.
                              type: object
                              properties:
                                namespace:
                                  description: The dataset's namespace, unless it is that of the object which holds this record.
                                  type: string
                                dataset:
                                  type: string
                                uid:
                                  description: The dataset's uid, which distinguishes it from a later dataset of the same name.
                                  type: string
                                version:
                                  description: The version's number. It is absent while `awaitedWrite` is set.
                                  type: integer
                                  format: int64
                                root:
                                  type: string
                                awaitedWrite:
                                  description: 'For an input of a reported run whose version is not known yet: when the write ended that a scan has yet to find.'
                                  type: string
                                  format: date-time
                              x-kubernetes-preserve-unknown-fields: true
                          otherInputs:
                            description: The input locations of a reported run that belong to no dataset.
                            type: array
                            items:
                              type: string
                          startVersion:
                            description: The version that the output had when the job began. The job has written what has changed since.
                            type: integer
                            format: int64
                          failed:
                            description: The job has failed or was cancelled.
                            type: boolean
                          reported:
                            description: The run took place outside Fluvial, and is known only because a client has reported it.
                            type: boolean
                          runs:
                            description: The number of runs that share the record, if there are several.
                            type: integer
                            format: int64
                          omittedInputs:
                            description: About how many inputs a limit has cut from the record.
                            type: integer
                            format: int64
                          omittedRuns:
                            description: 'In a version''s first record: how many runs of other jobs have written the version too, and have no record.'
                            type: integer
                            format: int64
                        x-kubernetes-preserve-unknown-fields: true
                    inherits:
                      description: The earlier versions whose jobs wrote files that this one still has. Absent until the files have been compared.
                      type: object
                      properties:
                        versions:
                          description: The numbers of those versions, in ascending order.
                          type: array
                          items:
                            type: integer
                            format: int64
                        truncated:
                          description: Older versions have been dropped from the list, because there were too many.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                    comparedWith:
                      description: 'For a tagged version: the last version at the sources with which its files were compared.'
                      type: object
                      properties:
                        version:
                          type: integer
                          format: int64
                        hasAllFiles:
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-preserve-unknown-fields: true
                description: The dataset's versions, ordered by number.
              rollback:
                type: object
                properties:
                  version:
                    type: integer
                    format: int64
                  time:
                    type: string
                    format: date-time
                description: A rollback, which keeps a version current regardless of what the sources contain.
                x-kubernetes-preserve-unknown-fields: true
              placedVersions:
                type: object
                description: The version number that each Placement's `version` first resolved to, keyed by `UID@REF`.
                additionalProperties:
                  type: integer
                  format: int64
              rewrites:
                type: integer
                format: int64
                maximum: 4294967295
                description: |-
                  A number that grows whenever files are found rewritten without a change of size or time. It makes the ETags of
                  the files change even so.
              earlierUids:
                type: array
                items:
                  type: string
                description: The uids that the dataset had before it was renamed.
              digested:
                type: boolean
                description: Whether `root` covers every file's digest. Otherwise it covers only the listed sizes and times.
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
                  description: Where a dataset's source folder was found. The dataset stays bound to that machine and file system.
                  type: object
                  properties:
                    uri:
                      type: string
                    cluster:
                      type: string
                    machine:
                      description: |-
                        Identifies the machine by its boot ID and mount namespace. This field and the following ones are empty until an
                        agent reports them.
                      type: string
                    mountPoint:
                      type: string
                    fileSystem:
                      description: The type of the file system, such as `ext4`.
                      type: string
                    place:
                      description: The folder's path within that file system.
                      type: object
                      properties:
                        kind:
                          description: The kinds of stores that Fluvial writes to.
                          type: string
                        server:
                          description: The server or, for a folder, its machine or file system. Empty if unknown.
                          type: string
                        bucket:
                          type: string
                        path:
                          description: The path, with a leading and without a trailing slash. Empty for the top of the store.
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                    isNetwork:
                      description: The folder is on a network file system, so other machines may see the same folder.
                      type: boolean
                    inCopy:
                      description: The URI of the dataset's copy in which the folder lies, once links are followed.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: The machines and file systems on which the source folders were found.
              outside:
                type: array
                items:
                  description: A source, a copy or a cache outside the namespace's AccessGrants.
                  type: object
                  properties:
                    kind:
                      description: 'What holds the files: `source`, `home` (a copy), `mirror` (a copy that a sync updates) or `cache`.'
                      type: string
                    cluster:
                      type: string
                    storage:
                      type: string
                    uri:
                      type: string
                    bytes:
                      description: 'For a copy: the space that it takes.'
                      type: integer
                      format: int64
                    reason:
                      description: Which grant is missing.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: The sources, copies and caches that hold the dataset's files, but are not granted to its namespace.
              scannedTime:
                type: string
                format: date-time
              scannedRoot:
                type: string
                description: The manifest root from the last scan of the sources. `root` stays the same while this is unchanged.
              unscannedBackup:
                type: object
                properties:
                  listing:
                    type: string
                    description: The `listing` of the version that these files will become when a scan finds them.
                  alias:
                    type: string
                    description: The snapshot's root, which becomes an alias of that version.
                description: The files that a backup read before any scan had seen them.
                x-kubernetes-preserve-unknown-fields: true
              rescanHandled:
                type: string
                description: The last handled value of the annotation `fluvial.io/rescan-requested`.
              readerRequests:
                type: array
                items:
                  type: string
                description: |-
                  The current scan requests of the clusters that cache the dataset. They are recorded so that each is counted only
                  once.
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
                  description: The paths named by a batch of change notifications. Each batch increases the dataset's `sourceChanges` by one.
                  type: object
                  properties:
                    number:
                      type: integer
                      format: int64
                    prefixes:
                      description: Every changed path in the dataset begins with one of these prefixes.
                      type: array
                      items:
                        type: string
                    updates:
                      description: How often `prefixes` was extended. The more often that happens, the shorter the new prefixes are.
                      type: integer
                      format: int64
                      maximum: 4294967295
                  x-kubernetes-preserve-unknown-fields: true
                description: The paths of the latest counted changes. A change without an entry here may be anywhere in the sources.
              queueCursor:
                type: string
                description: How far the notifications from the sources' queues have been counted.
              fullScanTime:
                type: string
                format: date-time
                description: When the sources were last listed in full. Set only if later scans have listed just the reported changes.
              scansRequested:
                type: integer
                format: int64
                description: Counts the scans that operations have asked for.
              scansAnswered:
                type: integer
                format: int64
                description: The value of `scansRequested` when a scan last succeeded or failed.
              contents:
                type: object
                properties:
                  describing:
                    type: integer
                    format: int64
                    description: The version whose tables are being read.
                  rescanHandled:
                    type: string
                    description: |-
                      The last rescan request of a user for which the tables have been read, as the value of
                      `fluvial.io/rescan-requested`.
                  problem:
                    type: string
                    description: Why the tables cannot be read at present.
                  digestsHandled:
                    type: string
                    description: The last handled value of the annotation `fluvial.io/digests-requested`.
                  digestsProblem:
                    type: string
                    description: Why the digests cannot be computed at present or, once the request is handled, why some files have none.
                x-kubernetes-preserve-unknown-fields: true
              reportedRuns:
                type: array
                items:
                  description: A reported run whose output has not been scanned yet.
                  type: object
                  properties:
                    run:
                      description: |-
                        A DataProcess or a reported run that wrote a version. This record stays after the DataProcess is deleted.
                        Reported runs of one job share a record, which has the uid of the first, the time of the last and the inputs of all.
                      type: object
                      properties:
                        name:
                          type: string
                        uid:
                          type: string
                        creator:
                          type: string
                        time:
                          description: When the process ended.
                          type: string
                          format: date-time
                        inputs:
                          type: array
                          items:
                            description: A version of a dataset.
                            type: object
                            properties:
                              namespace:
                                description: The dataset's namespace, unless it is that of the object which holds this record.
                                type: string
                              dataset:
                                type: string
                              uid:
                                description: The dataset's uid, which distinguishes it from a later dataset of the same name.
                                type: string
                              version:
                                description: The version's number. It is absent while `awaitedWrite` is set.
                                type: integer
                                format: int64
                              root:
                                type: string
                              awaitedWrite:
                                description: 'For an input of a reported run whose version is not known yet: when the write ended that a scan has yet to find.'
                                type: string
                                format: date-time
                            x-kubernetes-preserve-unknown-fields: true
                        otherInputs:
                          description: The input locations of a reported run that belong to no dataset.
                          type: array
                          items:
                            type: string
                        startVersion:
                          description: The version that the output had when the job began. The job has written what has changed since.
                          type: integer
                          format: int64
                        failed:
                          description: The job has failed or was cancelled.
                          type: boolean
                        reported:
                          description: The run took place outside Fluvial, and is known only because a client has reported it.
                          type: boolean
                        runs:
                          description: The number of runs that share the record, if there are several.
                          type: integer
                          format: int64
                        omittedInputs:
                          description: About how many inputs a limit has cut from the record.
                          type: integer
                          format: int64
                        omittedRuns:
                          description: 'In a version''s first record: how many runs of other jobs have written the version too, and have no record.'
                          type: integer
                          format: int64
                      x-kubernetes-preserve-unknown-fields: true
                    awaitedScan:
                      description: The value that `listedChanges` has once a scan covers the run's output.
                      type: integer
                      format: int64
                    firstEndTime:
                      description: When the first run ended, if several share the record.
                      type: string
                      format: date-time
                  x-kubernetes-preserve-unknown-fields: true
              countedRuns:
                type: array
                items:
                  type: string
                description: Hashes of the latest reported runs that have no record of their own, by which a repeated event is recognized.
              report:
                type: object
                properties:
                  failed:
                    type: integer
                    format: int64
                    description: The number of files that could not be read or written, or are damaged.
                  leftOut:
                    type: integer
                    format: int64
                    description: The number of entries that a dataset cannot hold, or that vanished from the source.
                  withoutData:
                    type: integer
                    format: int64
                    description: Those of `leftOut` that hold no data, such as fifos and sockets.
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
                    description: The first few files that failed or, if none failed, the first few that were left out.
                  causes:
                    type: array
                    items:
                      description: The entries of a report that have one cause.
                      type: object
                      properties:
                        reason:
                          description: The reason of the rows, such as `Unsupported`.
                          type: string
                        count:
                          type: integer
                          format: int64
                        outcome:
                          description: What happened to the entries, such as `left out`.
                          type: string
                        example:
                          description: The path of the first entry, and the message about it.
                          type: string
                        message:
                          type: string
                        remedy:
                          description: What the user can do about it. Empty if the message or an earlier cause already says that.
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                    description: The differences in the report, grouped by their cause. Only the few most serious causes are listed.
                  rowsRoot:
                    type: string
                    description: The root hash of the blocks that hold the full report.
                  unsupportedHash:
                    type: string
                    description: A hash of the entries that a dataset cannot hold, which tells whether two reports have the same ones.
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
                        description: The name of the source's directory in the dataset, unless `path` is set.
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
                                      description: |-
                                        The Secret's namespace; `default` if empty. It applies only if the referring object has no namespace of its own,
                                        and to the Secret `NAMESPACE.NAME-options` in `fluvial-system` of an administrator's dataset.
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
                        description: In a folder or claim, treat a symbolic link as the file or directory that it points to.
                      cloud:
                        type: string
                        description: |-
                          The cloud that the source is in, for Links and their prices. By default it is taken from a Storage that contains
                          the source, or from the address.
                      region:
                        type: string
                        description: The source's region in that cloud.
                    description: |-
                      The mirror, with the options and Secrets of its Storage. Each pattern in `exclude` is one path that does not
                      belong to the dataset.
                    x-kubernetes-preserve-unknown-fields: true
                  replaces:
                    type: array
                    items:
                      type: string
                    description: The sources in the spec at the time of the cutover, each as `URI=PATH`.
                  previousCluster:
                    type: string
                    description: The cluster that read those sources.
                  time:
                    type: string
                    format: date-time
                  oldSources:
                    type: object
                    properties:
                      root:
                        type: string
                        description: The manifest root of the files that were cut over, or copied by a later repair. `files` is their number.
                      files:
                        type: integer
                        format: int64
                      removed:
                        type: integer
                        format: int64
                        description: How many of those files had left the old sources at the last repair, which accepts their removal.
                      repaired:
                        type: boolean
                        description: Whether a repair has looked for late writes, so that `root` may differ from what was cut over.
                      syncedBack:
                        type: boolean
                        description: Whether a sync has begun to write the new source's files to the old sources. No repair is possible then.
                      formerSources:
                        type: array
                        items:
                          type: string
                        description: The URIs of the copies that were the source between two cutovers. They are not checked for late writes.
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
                      leftOut:
                        type: object
                        properties:
                          count:
                            type: integer
                            format: int64
                          hash:
                            type: string
                            description: A hash of the entries. It is empty if there are none, or if an earlier release stored the cutover.
                        description: The entries that the cutover was allowed to leave out. Earlier releases recorded none.
                        x-kubernetes-preserve-unknown-fields: true
                    description: The state of the spec's sources at the time of the cutover.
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
                    description: The id of this request. It is never reused, so confirmations of earlier requests are ignored.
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
                    description: The time since which all writers have confirmed.
                description: A cutover's request that Fluvial's writers pause, and their confirmations.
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
                    description: |-
                      The number of the scan that the removal waits for. It waits until the dataset's `scansAnswered` reaches this
                      value.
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
                    description: If the request was refused, the Storages whose copies must be verified before it is repeated.
                  isAll:
                    type: boolean
                    description: The request removes all of the dataset's files on purpose, so no other copy has to remain.
                  verified:
                    type: array
                    items:
                      type: string
                    description: The copies that stay and were verified for this request.
                  allowLoss:
                    type: boolean
                    description: Whether the last copy of a version may be removed.
                  loss:
                    type: string
                    description: What is lost with the copies, once the request has been checked.
                  checkOnly:
                    type: boolean
                    description: Only check the request. Nothing is removed until the request is repeated.
                  approvedTime:
                    type: string
                    format: date-time
                    description: When all checks had passed. Set only for a request with `checkOnly`.
                description: A request to remove copies, which is being checked or was refused.
                x-kubernetes-preserve-unknown-fields: true
              writesNoticed:
                type: string
                description: |-
                  The write state that writable mounts had reported when `sourceChanges` last counted a write. A different state
                  means that they have written since.
              firstSync:
                type: string
                description: The uid of the sync that will create the first version, so that the first scan need not query each object.
              topMode:
                type: integer
                format: int64
                maximum: 4294967295
                description: The permission bits of the top directory at the last scan, unless they are 0755.
              homes:
                type: array
                items:
                  description: A copy of the dataset in a Storage.
                  type: object
                  properties:
                    storage:
                      type: string
                    storageUid:
                      description: The uid of the Storage that the copy was made in.
                      type: string
                    cluster:
                      type: string
                    uri:
                      type: string
                    server:
                      description: The server of the copy's bucket, as its Storage names it.
                      type: string
                    root:
                      description: The manifest root that was verified in the copy; empty until the first verification.
                      type: string
                    bytes:
                      type: integer
                      format: int64
                    files:
                      type: integer
                      format: int64
                    state:
                      description: Whether a copy may be read.
                      type: string
                    verifiedTime:
                      type: string
                      format: date-time
                    seenTime:
                      description: When an agent last confirmed that the copy exists, if that was after `verifiedTime`.
                      type: string
                      format: date-time
                    absence:
                      description: Why the copy cannot be read at present. While this is set, the copy does not count, whatever its state.
                      type: object
                      properties:
                        reason:
                          description: |-
                            For a copy or a source: `Unreachable`, or `Missing` if a copy's Storage answers but has none of the copy's
                            files. For a Storage: the cause of the failure, such as `AccessDenied` or `NoAgent`.
                          type: string
                        message:
                          type: string
                        since:
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    rule:
                      description: The CopyRule that made the copy. That rule may also remove it.
                      type: string
                    operation:
                      description: The uid of the operation that made the copy.
                      type: string
                    mirror:
                      description: Whether the copy is a mirror, which is updated in place and may share its directory with other files.
                      type: boolean
                    kept:
                      description: |-
                        The manifest roots of the earlier versions that the copy keeps. They are read from the copy's current files,
                        together with the old files that syncs have set aside instead of deleting them.
                      type: array
                      items:
                        type: string
                    keptBytes:
                      description: The size of the files that were set aside for the kept versions.
                      type: integer
                      format: int64
                    keeping:
                      description: |-
                        The state of the earlier versions that a copy keeps, and of the work on them. To keep a version, a pass sets aside
                        the files that it replaces or removes.
                      type: object
                      properties:
                        area:
                          description: 'For an adopted or inherited copy: the name of the directory that holds its set-aside files.'
                          type: string
                        writtenFor:
                          description: The roots of the versions for which files may have been set aside.
                          type: array
                          items:
                            type: string
                        needsCleanup:
                          description: |-
                            Requests a clean-up of the set-aside files even if `writtenFor` shows no need for one, for example after a path
                            was erased from the history.
                          type: boolean
                        damaged:
                          description: The roots of the kept versions that have lost files, each with the path of one lost file.
                          type: object
                          additionalProperties:
                            type: string
                        foundDamaged:
                          description: |-
                            The roots in `damaged` whose loss a verification or a read has found. The others were already incomplete after
                            a sync, which may have been unable to keep their files.
                          type: array
                          items:
                            type: string
                        lacking:
                          description: |-
                            Records comparisons that need not be repeated. Each key is the root of a tagged version, and its value lists the
                            roots of this copy that were found to lack that version's files.
                          type: object
                          additionalProperties:
                            type: array
                            items:
                              type: string
                        fillsStorage:
                          description: |-
                            Whether the mirror occupies the whole Storage. The Storage then has no claim for it, and its set-aside files lie
                            inside it.
                          type: boolean
                        restored:
                          description: |-
                            Whether the last sync asked for a specific version. CopyRules and drains then leave the mirror at that version,
                            unless a rule names its path.
                          type: boolean
                        isFormerSource:
                          description: |-
                            The mirror was the dataset's source until a cutover gave it up as lost or damaged. It may have changes that no
                            version has, so rules leave it alone until a user syncs it.
                          type: boolean
                        isLeftByUndo:
                          description: |-
                            The mirror was the dataset's source until an undo, and has not been synced since. It is `Incomplete` if it was
                            written to, which needs no attention.
                          type: boolean
                        lacksAttributes:
                          description: |-
                            Objects were written from a copy in a folder, which has no content types, metadata or tags. The next sync from
                            the source adds them.
                          type: boolean
                        displacingRuns:
                          description: How many runs of passes have set aside files that no version had. Their agent remembers any later ones.
                          type: integer
                          format: int64
                          maximum: 4294967295
                        pass:
                          description: The DataMigrate whose pass is updating the mirror.
                          type: string
                        replacedBy:
                          description: The copy, as `STORAGE=URI`, that will take over this copy's kept versions. This copy is removed afterwards.
                          type: string
                        maintenance:
                          description: A task in which an agent removes or adds a copy's set-aside files. Passes over the copy wait for it.
                          type: object
                          properties:
                            id:
                              description: The id of this task. It is never reused, so reports on earlier tasks are ignored.
                              type: string
                            cluster:
                              type: string
                            roots:
                              description: The roots of the versions whose files stay.
                              type: array
                              items:
                                type: string
                            from:
                              description: The copy, as `STORAGE=URI`, from which the versions in `imports` are taken over.
                              type: string
                            imports:
                              type: array
                              items:
                                type: string
                            candidates:
                              description: |-
                                If set, the task changes no files. It only compares these versions with the copy's manifest, to see whether the
                                copy has their files.
                              type: array
                              items:
                                type: string
                          x-kubernetes-preserve-unknown-fields: true
                        failure:
                          description: Why the last maintenance failed.
                          type: object
                          properties:
                            attempt:
                              description: A hash of the circumstances of the failure. The maintenance is not retried until they change.
                              type: string
                            message:
                              type: string
                          x-kubernetes-preserve-unknown-fields: true
                        excludedAsSource:
                          description: |-
                            The paths that were excluded from the dataset while this mirror was its source; absent if it never was. The next
                            cutover includes all other files, even those that Fluvial did not write.
                          type: array
                          items:
                            type: string
                        protectedTime:
                          description: |-
                            When the copy first had everything that a CopyRule requires. The time until its first verification counts from
                            then.
                          type: string
                          format: date-time
                        surplusTime:
                          description: |-
                            Since when a rule or a drain has wanted to remove the copy. It is removed only after its replacement has been
                            verified later than this time.
                          type: string
                          format: date-time
                        verifiedTime:
                          description: When the copy's files and those of its kept versions were last read and verified.
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    claim:
                      description: What the hub knows about a copy's claim, which is the record in the Storage that says who owns the copy.
                      type: object
                      properties:
                        counter:
                          description: |-
                            A counter that increases with each pass, and with each change of the copy's role or tags. The ownership record
                            in the Storage (the claim) holds the same or an earlier value.
                          type: integer
                          format: int64
                        recorded:
                          description: |-
                            A hash of the copy's role and tags as the ownership record in the Storage (the claim) has them. Empty for a copy
                            without tags.
                          type: string
                        writing:
                          description: The update of the claim that an agent is currently writing.
                          type: object
                          properties:
                            hash:
                              type: string
                            id:
                              description: The id of this request. It is never reused, so reports on earlier requests are ignored.
                              type: string
                          x-kubernetes-preserve-unknown-fields: true
                        unconfirmed:
                          description: |-
                            Whether the hub was restored from a snapshot and has yet to check the copy's ownership record in the Storage.
                            Nothing is written to the copy until then.
                          type: boolean
                        conflict:
                          description: Why the dataset no longer owns the copy. Nothing is written to the copy until it is taken over.
                          type: string
                        caughtUp:
                          description: |-
                            Whether a restored hub has read the copy's newer description from the Storage, after it found the copy ahead of
                            its own records and reported that as `conflict`.
                          type: boolean
                        hasReturned:
                          description: |-
                            Whether the copy's ownership record must be checked, because its Storage had an outage and may have come back
                            with older contents.
                          type: boolean
                        takenOver:
                          description: Whether a user has taken over the copy, and its ownership record in the Storage has yet to be updated.
                          type: boolean
                        isUpload:
                          description: Whether the copy is a single file in a directory that may belong to others.
                          type: boolean
                        changedAt:
                          description: |-
                            The value of `counter` at the last pass that may have changed the copy, because it had files to write or to
                            compare.
                          type: integer
                          format: int64
                        predecessor:
                          description: Identifies the last copy of another dataset or fleet that a sync has found at this path, and inherited from.
                          type: string
                        description:
                          description: The state of a copy's description, which is the record in its Storage from which a fleet can adopt the copy.
                          type: object
                          properties:
                            written:
                              description: The last entry that was written, if the next entry can continue its series.
                              type: object
                              properties:
                                hash:
                                  description: A hash of the entry's contents.
                                  type: string
                                basis:
                                  description: A hash of the contents that all entries of the series have in common.
                                  type: string
                                number:
                                  type: integer
                                  format: int64
                                  maximum: 4294967295
                                roots:
                                  description: The roots of the manifests that the entry describes, starting with the copy's own.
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
                                  description: |-
                                    One entry of a description. Entries form a series: entry 0 has all manifest blocks, and each later entry has only
                                    the new blocks.
                                  type: object
                                  properties:
                                    hash:
                                      description: A hash of the entry's contents.
                                      type: string
                                    basis:
                                      description: A hash of the contents that all entries of the series have in common.
                                      type: string
                                    number:
                                      type: integer
                                      format: int64
                                      maximum: 4294967295
                                    roots:
                                      description: The roots of the manifests that the entry describes, starting with the copy's own.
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
                                  description: The number of failures since the last success.
                                  type: integer
                                  format: int64
                                  maximum: 4294967295
                                attempt:
                                  description: A hash of the circumstances of the failed write. When they change, the write is retried immediately.
                                  type: string
                                retryTime:
                                  description: When the write is retried. Unset once that time has passed.
                                  type: string
                                  format: date-time
                              x-kubernetes-preserve-unknown-fields: true
                            series:
                              description: The number of the latest series of entries that was begun.
                              type: integer
                              format: int64
                            adoptedFrom:
                              description: 'For an adopted copy: the time of the description that it was adopted from.'
                              type: string
                              format: date-time
                          x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-preserve-unknown-fields: true
                    account:
                      description: How the copy differed from its source after its last pass. Absent until a pass has ended.
                      type: object
                      properties:
                        counts:
                          description: |-
                            The entries of a source and of its copy after a pass. An entry is anything but a directory: a file, a link, a
                            special file or a key. A directory that could not be read or made counts as one entry too.
                          type: object
                          properties:
                            source:
                              description: 'The entries that the source lists: the sum of `equal`, `copied`, `leftOut` and `failed`.'
                              type: integer
                              format: int64
                            target:
                              description: |-
                                The entries that the target lists: the sum of `equal`, `copied`, `outdated`, `excluded`, `foreign` and
                                `retained`.
                              type: integer
                              format: int64
                            equal:
                              description: The entries that the target had already.
                              type: integer
                              format: int64
                            copied:
                              description: The entries that were written or renamed.
                              type: integer
                              format: int64
                            leftOut:
                              description: The entries of the source that the copy cannot hold, or that vanished or kept changing.
                              type: integer
                              format: int64
                            failed:
                              description: The entries of the source that could not be copied.
                              type: integer
                              format: int64
                            removed:
                              description: The entries that were removed from the target.
                              type: integer
                              format: int64
                            excluded:
                              description: The entries at the target that a filter excludes.
                              type: integer
                              format: int64
                            foreign:
                              description: The entries that only the target has, and that Fluvial did not write.
                              type: integer
                              format: int64
                            retained:
                              description: The entries that have left the source, and stay at the target.
                              type: integer
                              format: int64
                            outdated:
                              description: |-
                                The entries counted in `leftOut` or `failed` for which the target has an entry at the same path, which may
                                differ.
                              type: integer
                              format: int64
                            extraDirectories:
                              description: The empty directories that only the target has.
                              type: integer
                              format: int64
                            lostAttributes:
                              description: The entries whose copies lack some of their attributes, such as tags.
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        time:
                          description: When the pass ended.
                          type: string
                          format: date-time
                        rowsRoot:
                          description: The root of the pass's report.
                          type: string
                        sourceRowsRoot:
                          description: |-
                            The root of the report that lists the source's entries which are missing from this copy and from the copy that
                            it was made from. Empty if the pass read the source itself.
                          type: string
                        inheritedLosses:
                          description: |-
                            Counts the file attributes that were already lost in the copy from which this one was made. Each key is the root
                            of the report that lists them.
                          type: object
                          additionalProperties:
                            type: integer
                            format: int64
                        isOutdated:
                          description: |-
                            Whether these counts are out of date, because the source changed during the pass, or a later pass found changes
                            and stopped before it copied them.
                          type: boolean
                        isByRule:
                          description: Whether a CopyRule or a drain has started the pass.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-preserve-unknown-fields: true
              untracked:
                type: array
                items:
                  description: A copy that Fluvial no longer tracks, and whose files it has not removed.
                  type: object
                  properties:
                    uri:
                      type: string
                    reason:
                      description: 'Why the copy was dropped: `StorageDeleted`, or `InUse` if its directory belongs to another dataset or fleet.'
                      type: string
                    message:
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: The latest copies that were dropped from the catalog without removing their files, newest first.
              syncedClaims:
                type: array
                items:
                  description: |-
                    A PersistentVolumeClaim that the dataset has been synced into. It does not count as a copy, because the application
                    that uses it may change its files.
                  type: object
                  properties:
                    cluster:
                      type: string
                    uri:
                      type: string
                    root:
                      description: The manifest root of the files that the last finished pass left in the claim.
                      type: string
                    writer:
                      description: The agent process that may have written more files to the claim since the last finished pass.
                      type: string
                    mayHaveLeftovers:
                      description: |-
                        An agent process ended during a pass. Files that Fluvial does not seem to have written may then be left over
                        from that pass.
                      type: boolean
                  x-kubernetes-preserve-unknown-fields: true
                description: The latest PersistentVolumeClaims that the dataset was synced into, newest first.
              sourceAbsence:
                type: object
                properties:
                  reason:
                    type: string
                    description: |-
                      For a copy or a source: `Unreachable`, or `Missing` if a copy's Storage answers but has none of the copy's
                      files. For a Storage: the cause of the failure, such as `AccessDenied` or `NoAgent`.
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
                      description: The state of one CopyRule for this dataset.
                      type: object
                      properties:
                        rule:
                          description: The name of the CopyRule; empty for a drain of a dataset that has no rule.
                          type: string
                        observed:
                          description: The rule's uid and generation, as `UID/GENERATION`.
                          type: string
                        wanted:
                          type: integer
                          format: int64
                          maximum: 4294967295
                        storages:
                          description: The Storages that the rule has chosen for its copies.
                          type: array
                          items:
                            type: string
                        problem:
                          description: Why the rule is not met.
                          type: string
                        stalled:
                          description: The rule cannot be met until a user acts.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                  version:
                    type: integer
                    format: int64
                    description: The version to which all copies are updated. A later version is accepted once one of the copies has it.
                  previous:
                    type: integer
                    format: int64
                    description: |-
                      The version that the copies had before `version`. It is 0 if a user has accepted `version` by running a sync or
                      a cutover.
                  files:
                    type: integer
                    format: int64
                    description: The number of files in `version`.
                  peak:
                    type: object
                    properties:
                      files:
                        type: integer
                        format: int64
                      time:
                        type: string
                        format: date-time
                    description: The highest number of files that the copies have had recently, and the time since which they have had fewer.
                    x-kubernetes-preserve-unknown-fields: true
                  alarm:
                    type: string
                    description: |-
                      Set while the copies do not follow a change at the source because it looks like damage. It describes the change,
                      and how to accept it or go back.
                  busyFiles:
                    type: string
                    description: Names the files that changed too fast for the last sync from the sources to copy them.
                  awaitedScan:
                    type: integer
                    format: int64
                    description: |-
                      The number of the scan that a new rule waits for. The rule counts as met only after the dataset's
                      `scansAnswered` has reached this value.
                  tasks:
                    type: array
                    items:
                      description: The work on the copy in one Storage.
                      type: object
                      properties:
                        storage:
                          type: string
                        operation:
                          description: The name of the latest DataMigrate for this copy.
                          type: string
                        running:
                          type: boolean
                        readsSource:
                          description: This copy is syncing from the sources, or has failed to. Meanwhile no other copy syncs from the sources.
                          type: boolean
                        runs:
                          description: The number of operations since the copy was last complete, not counting retries.
                          type: integer
                          format: int64
                          maximum: 4294967295
                        failures:
                          description: How many operations in a row have failed. `reason` and `message` describe the last failure.
                          type: integer
                          format: int64
                          maximum: 4294967295
                        reason:
                          type: string
                        message:
                          type: string
                        failedVersion:
                          description: The dataset's version at the last failure. A new version ends the back-off.
                          type: integer
                          format: int64
                        retryTime:
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    description: The latest operation for each Storage.
                  drainProblem:
                    type: string
                    description: Why a copy has not yet been moved out of a Storage that is being drained.
                  drainStalled:
                    type: boolean
                    description: The drain cannot continue until a user acts.
                  blocked:
                    type: array
                    items:
                      description: Since when a rule or a drain has been unable to continue.
                      type: object
                      properties:
                        observed:
                          description: The uid and generation of the CopyRule or of the Storage, as `UID/GENERATION`.
                          type: string
                        storage:
                          description: The name of the Storage that is being drained; empty for a rule.
                          type: string
                        time:
                          type: string
                          format: date-time
                      x-kubernetes-preserve-unknown-fields: true
                    description: |-
                      The rules and drains that seem unable to continue without a user's action. They count as stalled once that has
                      lasted a few seconds.
                  scanTime:
                    type: string
                    format: date-time
                    description: When the sources are listed next.
                  nextTime:
                    type: string
                    format: date-time
                    description: When a delay ends or a verification is due.
                description: The state of the copies that the hub maintains automatically, for CopyRules and drains.
                x-kubernetes-preserve-unknown-fields: true
              sourceSites:
                type: object
                description: The known cloud and region of each source on a server, keyed by its path in the dataset.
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
                      description: |-
                        The store's location is unknown, so it is assumed to be in the cluster that lists it. That assumption applies to
                        bandwidth limits and time windows, but not to prices.
                  description: The cluster, cloud and region of a store or an agent. Unknown fields are empty.
                  x-kubernetes-preserve-unknown-fields: true
              sourceStorage:
                type: string
                description: The Storage that contains all sources. They have its price, unless the dataset states another.
              engines:
                type: array
                items:
                  description: An external engine that serves a dataset in one cluster.
                  type: object
                  properties:
                    cluster:
                      type: string
                    name:
                      description: The engine's name, such as `alluxio` or `thin/PROFILE`.
                      type: string
                    version:
                      description: The engine's release, as the running engine reports it.
                      type: string
                    ready:
                      type: boolean
                    message:
                      description: Why the engine is not ready.
                      type: string
                    source:
                      description: Whether scans, migrations and backups read the dataset through the engine.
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
                      description: How often the engine's components on connected nodes have exited. A replaced pod counts from zero.
                      type: integer
                      format: int64
                      maximum: 4294967295
                    lastExit:
                      description: The time of the latest exit, the component and its node, and its last log line.
                      type: string
                    objects:
                      description: The number of named objects, if the engine holds objects instead of files.
                      type: integer
                      format: int64
                    settings:
                      description: The runtime's fields that have an effect.
                      type: object
                      additionalProperties:
                        type: string
                    ignoredFields:
                      description: The runtime's fields that have no effect.
                      type: array
                      items:
                        type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: The external engines that serve the dataset. In all other clusters, the native cache serves it.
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
              nodes:
                type: object
                properties:
                  caching:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: How many nodes have some of the version.
                  complete:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: How many nodes have all of it.
                  failing:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: How many nodes fail to load or to read it.
                  shares:
                    type: array
                    items:
                      description: One node's share of a version.
                      type: object
                      properties:
                        node:
                          type: string
                        cached:
                          type: string
                        cachedPercentage:
                          type: string
                        reason:
                          description: Why the node fails, if it does.
                          type: string
                        message:
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                    description: 'Up to 20 nodes: those that fail, and then the fullest.'
                  updatedTime:
                    type: string
                    format: date-time
                    description: When these figures were written.
                description: 'In a Kubernetes cluster: each node''s share and failure.'
                x-kubernetes-preserve-unknown-fields: true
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
                      description: The name of the source's directory in the dataset, unless `path` is set.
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
                                    description: |-
                                      The Secret's namespace; `default` if empty. It applies only if the referring object has no namespace of its own,
                                      and to the Secret `NAMESPACE.NAME-options` in `fluvial-system` of an administrator's dataset.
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
                      description: In a folder or claim, treat a symbolic link as the file or directory that it points to.
                      type: boolean
                    cloud:
                      description: |-
                        The cloud that the source is in, for Links and their prices. By default it is taken from a Storage that contains
                        the source, or from the address.
                      type: string
                    region:
                      description: The source's region in that cloud.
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
                      description: Fluid serves the dataset, instead of the cluster's agent.
                      type: boolean
                    engine:
                      description: The external engine that serves the dataset, such as `juicefs`.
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
        description: 'A dataset: a tree of files with sources, copies and caches.'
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
