# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: datamigrates.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: DataMigrate
    listKind: DataMigrateList
    plural: datamigrates
    singular: datamigrate
    categories:
    - fluid
    shortNames:
    - migrate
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
              from:
                type: object
                properties:
                  dataset:
                    type: object
                    properties:
                      name:
                        type: string
                      namespace:
                        type: string
                      path:
                        type: string
                    description: A dataset by name; the operation's own namespace if none is given.
                    required:
                    - name
                  storage:
                    type: object
                    properties:
                      name:
                        type: string
                      path:
                        type: string
                        description: |-
                          The directory of a mirror in the Storage; `/` is the Storage itself. The default is the directory of the
                          dataset's existing mirror there. For a new mirror it is `NAMESPACE.NAME`, or just `NAME` in the namespace
                          `default`.
                    description: A Storage by name.
                  storages:
                    type: array
                    items:
                      description: A Storage by name.
                      type: object
                      properties:
                        name:
                          type: string
                        path:
                          description: |-
                            The directory of a mirror in the Storage; `/` is the Storage itself. The default is the directory of the
                            dataset's existing mirror there. For a new mirror it is `NAMESPACE.NAME`, or just `NAME` in the namespace
                            `default`.
                          type: string
                    description: Several targets, in place of `storage`.
                  externalStorage:
                    type: object
                    properties:
                      uri:
                        type: string
                      cluster:
                        type: string
                        description: |-
                          For a target `pvc://CLAIM/DIR`: the cluster that has the claim, in the operation's namespace. By default it is
                          the cluster in which the DataMigrate was created, or else that of the Dataset.
                      options:
                        type: object
                        description: The same options as for a Storage. Fluid puts them in the URI.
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
                                  required:
                                  - name
                          required:
                          - name
                        description: Options from Secrets of the operation's namespace.
                      cloud:
                        type: string
                        description: |-
                          The cloud that the location is in, for Links and their prices. By default it is taken from a Storage that
                          contains the location, or from the address.
                      region:
                        type: string
                        description: The location's region in that cloud.
                    description: |-
                      An external location that is not a Storage, and is never recorded as a copy of the dataset. As a target it must not
                      exist yet, unless it is a PersistentVolumeClaim.
                    required:
                    - uri
                description: 'The source or target: a dataset, a Storage or an external location.'
              to:
                type: object
                properties:
                  dataset:
                    type: object
                    properties:
                      name:
                        type: string
                      namespace:
                        type: string
                      path:
                        type: string
                    description: A dataset by name; the operation's own namespace if none is given.
                    required:
                    - name
                  storage:
                    type: object
                    properties:
                      name:
                        type: string
                      path:
                        type: string
                        description: |-
                          The directory of a mirror in the Storage; `/` is the Storage itself. The default is the directory of the
                          dataset's existing mirror there. For a new mirror it is `NAMESPACE.NAME`, or just `NAME` in the namespace
                          `default`.
                    description: A Storage by name.
                  storages:
                    type: array
                    items:
                      description: A Storage by name.
                      type: object
                      properties:
                        name:
                          type: string
                        path:
                          description: |-
                            The directory of a mirror in the Storage; `/` is the Storage itself. The default is the directory of the
                            dataset's existing mirror there. For a new mirror it is `NAMESPACE.NAME`, or just `NAME` in the namespace
                            `default`.
                          type: string
                    description: Several targets, in place of `storage`.
                  externalStorage:
                    type: object
                    properties:
                      uri:
                        type: string
                      cluster:
                        type: string
                        description: |-
                          For a target `pvc://CLAIM/DIR`: the cluster that has the claim, in the operation's namespace. By default it is
                          the cluster in which the DataMigrate was created, or else that of the Dataset.
                      options:
                        type: object
                        description: The same options as for a Storage. Fluid puts them in the URI.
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
                                  required:
                                  - name
                          required:
                          - name
                        description: Options from Secrets of the operation's namespace.
                      cloud:
                        type: string
                        description: |-
                          The cloud that the location is in, for Links and their prices. By default it is taken from a Storage that
                          contains the location, or from the address.
                      region:
                        type: string
                        description: The location's region in that cloud.
                    description: |-
                      An external location that is not a Storage, and is never recorded as a copy of the dataset. As a target it must not
                      exist yet, unless it is a PersistentVolumeClaim.
                    required:
                    - uri
                description: 'The source or target: a dataset, a Storage or an external location.'
              mode:
                enum:
                - copy
                - move
                - sync
                - verify
                - cutover
                description: What the operation does.
                type: string
              version:
                type: string
                description: |-
                  The number, tag, root or time of the version to copy. By default, the operation copies the sources' current
                  contents, or the version that the dataset is rolled back to.
              verify:
                description: How the bytes at the target are compared with those that were read at the source.
                type: string
                enum:
                - checksum
                - read-back
              maxCost:
                type: number
                format: double
                description: The cost limit for all targets together. If the estimate is higher or unknown, nothing is copied.
              maxDelete:
                type: integer
                format: int64
                minimum: 0
                description: |-
                  How many files may have been removed at the source; by default half. If more were removed, a sync stops, and a
                  migration keeps the previous copy.
              maxReplace:
                type: integer
                format: int64
                minimum: 0
                description: |-
                  With mode `sync`: how many of the mirror's files may be replaced or removed to reach the version of the last
                  scan. By default there is no limit.
              allowEmpty:
                type: boolean
                description: 'With mode `sync` or `cutover`: a source without files may empty the mirror.'
              allowStale:
                type: boolean
                description: 'With mode `sync`, without `follow`: if the source cannot be listed, read a copy of its last known version.'
              keep:
                type: string
                description: |-
                  With mode `sync` or `cutover`: how long the copy keeps the files that are replaced or removed. Defaults to `7d`.
                  `0` keeps none, and gives up those of earlier syncs.
              keepForeign:
                type: boolean
                description: 'With mode `sync` or `cutover`: stop rather than replace or take over a file that Fluvial did not write.'
              deleteBefore:
                type: boolean
                description: |-
                  With mode `sync` or `cutover`: to make room, first remove the files that were removed at the source, and then
                  copy.
              deleteForeign:
                type: boolean
                description: |-
                  With mode `sync` or `cutover`: also remove the files that Fluvial did not write, if the source lacks them. They
                  count against `maxDelete`. Excluded files stay.
              through:
                type: string
                description: |-
                  With mode `sync` or `cutover`: the cluster whose agent reads the source and relays it, compressed, to the
                  target's agent.
              serverSide:
                type: boolean
                description: |-
                  With mode `sync` or `cutover`: let the store copy the objects that its own checksums can verify. Such objects
                  get no digests.
              keepLocks:
                type: boolean
                description: |-
                  With mode `sync` or `cutover`, between S3 stores: keep each object's storage class, retention date and legal
                  hold. Locks are set once the whole copy is verified.
              keepOwners:
                type: boolean
                description: |-
                  With mode `sync`, or a claim as the target: keep numeric owners, setuid and setgid, and the times of directories
                  and links. In a folder or a claim, an administrator must allow this.
              restoreArchived:
                type: string
                enum:
                - bulk
                - standard
                - expedited
                description: Ask the source's store to restore archived objects at this speed, wait for them, and copy them.
              noDelete:
                type: boolean
                description: 'With mode `sync`: remove nothing at the target. A later sync without this option removes the files that stayed.'
              bytesPerSecond:
                type: integer
                format: int64
                minimum: 0
                description: |-
                  The highest average rate at which the source is read, for all targets together. Links apply as well. A change
                  applies at once, or with several targets from the next pass.
              follow:
                type: object
                properties:
                  intervalSeconds:
                    type: integer
                    format: int64
                    minimum: 0
                    description: |-
                      The pause between full passes. By default it is five times the duration of the last pass and at least 10 s, and
                      it doubles up to 10 min while passes find no changes. A rescan ends the pause early. Notifications and watched
                      folders cause additional passes in between.
                    maximum: 4294967295
                description: 'With mode `sync`: keep running, and copy changes as they happen.'
              repair:
                type: boolean
                description: |-
                  With mode `verify`: write damaged files again, from another copy or the source. With `oldSource`: copy the
                  files that only the old source has changed since the cutover.
              undo:
                type: boolean
                description: 'With mode `cutover`: read from the sources in the dataset''s spec again.'
              abandonChanges:
                type: boolean
                description: 'With `undo`: return to the old sources even if they lack changes that were made since the cutover.'
              sourceLost:
                type: boolean
                description: |-
                  With mode `cutover`: the source is gone, so verify a copy and make it the source without syncing. Without
                  `to.storage`, the copy with the latest version is used. With `version`, the copy first goes back to that
                  version, even if the source still answers.
              deadlineSeconds:
                type: integer
                format: int64
                minimum: 0
                description: |-
                  With mode `cutover`: how long the source may keep changing after the first pass. Defaults to 30, or for a large
                  source to three times the time that listing and comparing it takes.
                maximum: 4294967295
              allowLeftOut:
                type: boolean
                description: |-
                  With mode `cutover`: switch although the source has entries that the dataset cannot hold, or tables or object
                  locks that need the old source. With `sourceLost`: switch without the files that are lost in the copy. With
                  `oldSource`: succeed although the old source has entries that were not copied and that the cutover did not
                  allow.
              relocateTables:
                type: boolean
                description: 'With mode `cutover`: write new metadata for Iceberg tables, so that they use their new location.'
              storageClass:
                type: string
                description: The storage class of the written objects. It overrides the target's option `storage_class`.
              headers:
                type: array
                items:
                  type: string
                description: |-
                  Headers for the copy's objects, such as `Cache-Control: max-age=3600`. They replace the target's option
                  `headers`.
              oldSource:
                type: boolean
                description: |-
                  With mode `verify`: instead of checking copies, compare the sources from before a cutover with the files that
                  were cut over.
              readSource:
                type: boolean
                description: |-
                  With mode `cutover`, or `oldSource`: read every file of the source, even if its size, time and ETag are
                  unchanged. A cutover then reads the mirror too, and compares the objects' metadata and tags.
              takeOver:
                type: boolean
                description: |-
                  With mode `sync` or `verify`: make this dataset the copy's owner, even if another fleet claims the copy, it was
                  a deleted dataset's source, or it has changed since the hub's snapshot.
              dryRun:
                type: boolean
                description: |-
                  Only plan: the status says what would be done, and the operation ends Complete. A flow runs each step as a dry
                  run.
              pause:
                type: boolean
                description: |-
                  Pauses the operation until this is unset, and keeps its progress. A flow starts no more steps. The pods of a
                  process cannot be suspended: they are stopped, and start over.
              cancel:
                type: boolean
                description: |-
                  Stops the operation, and a flow's running steps. An unfinished new copy or restore is removed, and a backup
                  writes no snapshot. A mirror stays, and so does data that was already loaded.
              priority:
                type: integer
                format: int32
                description: |-
                  Queued operations with a higher priority start first. Defaults to 0, or for a flow's step to the flow's
                  priority.
              ttlSecondsAfterFinished:
                type: integer
                format: int64
                description: The operation is deleted this many seconds after it has finished.
              policy:
                type: string
                enum:
                - Once
                - Cron
                - OnEvent
                description: 'When to run: `Once`, on a schedule (`Cron`), or on events (`OnEvent`).'
                default: Once
              schedule:
                type: string
                description: 'The cron expression for `policy: Cron`.'
              trigger:
                type: object
                properties:
                  timeZone:
                    type: string
                    description: The time zone of `schedule`, such as `Europe/Berlin`. Defaults to UTC.
                  events:
                    type: array
                    items:
                      description: An event that triggers a run.
                      type: object
                      properties:
                        event:
                          enum:
                          - SourceChanged
                          - OperationEnded
                          - ClusterReady
                          - ClusterLost
                          - CacheBelow
                          - CloudEvent
                          type: string
                        operation:
                          description: 'For `OperationEnded`: the operation, in the same namespace. Each run of a recurring operation counts.'
                          type: object
                          properties:
                            apiVersion:
                              type: string
                            kind:
                              description: The operation kinds that Fluid defines.
                              type: string
                              enum:
                              - DataLoad
                              - DataBackup
                              - DataMigrate
                              - DataProcess
                            name:
                              type: string
                            namespace:
                              type: string
                          required:
                          - kind
                          - name
                        phase:
                          description: 'For `OperationEnded`: the final phase. Defaults to `Complete`.'
                          type: string
                          enum:
                          - Pending
                          - Executing
                          - Complete
                          - Failed
                          - Cancelled
                          - Paused
                        cluster:
                          description: 'For cluster and cache events: the cluster. Any if unset.'
                          type: string
                        percent:
                          description: 'For `CacheBelow`: the threshold, as a percentage of the dataset''s bytes.'
                          type: integer
                          format: int64
                          minimum: 0
                          maximum: 4294967295
                        hook:
                          description: 'For `CloudEvent`: the SourceHook that receives it, in the same namespace.'
                          type: string
                        type:
                          description: 'For `CloudEvent`: the event''s type. Any type matches if unset.'
                          type: string
                      required:
                      - event
                    description: 'With `policy: OnEvent`: the operation runs whenever any of these events happens.'
                  concurrencyPolicy:
                    description: What to do when a run is due while the previous one is active. Defaults to `Forbid`.
                    type: string
                    enum:
                    - Forbid
                    - Allow
                    - Replace
                  startingDeadlineSeconds:
                    type: integer
                    format: int64
                    minimum: 0
                    description: |-
                      Skips a scheduled run that cannot start within this many seconds. If unset, the latest missed run is started
                      late.
                    maximum: 4294967295
                  suspend:
                    type: boolean
                    description: Starts no runs. Runs that fall due meanwhile are skipped.
                  historyLimit:
                    type: integer
                    format: int64
                    minimum: 0
                    description: The number of finished runs to keep. Defaults to 10.
                    maximum: 4294967295
                description: Settings for the `Cron` and `OnEvent` policies.
              parallelism:
                type: integer
                format: int64
                minimum: 0
                description: |-
                  The number of parallel streams; automatic by default. A cluster's API server fills in Fluid's default of 1,
                  which means one pod there.
                default: 1
                maximum: 4294967295
              block:
                type: boolean
              image:
                type: string
              imageTag:
                type: string
              imagePullPolicy:
                type: string
              runtimeType:
                type: string
              options:
                type: object
                additionalProperties:
                  type: string
              runAfter:
                type: object
                properties:
                  apiVersion:
                    type: string
                  kind:
                    type: string
                    enum:
                    - DataLoad
                    - DataBackup
                    - DataMigrate
                    - DataProcess
                    description: The operation kinds that Fluid defines.
                  name:
                    type: string
                  namespace:
                    type: string
                    description: Defaults to the operation's own namespace.
                  affinityStrategy:
                    type: object
                    properties:
                      dependOn:
                        type: object
                        properties:
                          apiVersion:
                            type: string
                          kind:
                            type: string
                            enum:
                            - DataLoad
                            - DataBackup
                            - DataMigrate
                            - DataProcess
                            description: The operation kinds that Fluid defines.
                          name:
                            type: string
                          namespace:
                            type: string
                        required:
                        - kind
                        - name
                        description: The operation to inherit from, if not the direct predecessor.
                      policy:
                        type: string
                        description: '`Require`, `Prefer`, or nothing.'
                      prefers:
                        type: array
                        items:
                          description: A node label and its weight.
                          type: object
                          properties:
                            name:
                              type: string
                            weight:
                              type: integer
                              format: int32
                          required:
                          - name
                          - weight
                      requires:
                        type: array
                        items:
                          description: A node label.
                          type: object
                          properties:
                            name:
                              type: string
                          required:
                          - name
                    description: Affinity to the nodes that the predecessor ran on.
                required:
                - kind
                - name
                description: The operation that must be complete before this one begins.
              parallelOptions:
                type: object
                additionalProperties:
                  type: string
              podMetadata:
                type: object
                properties:
                  labels:
                    type: object
                    additionalProperties:
                      type: string
                  annotations:
                    type: object
                    additionalProperties:
                      type: string
                description: Labels and annotations of pods.
              affinity:
                type: object
                properties:
                  nodeAffinity:
                    type: object
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        type: array
                        items:
                          type: object
                          properties:
                            preference:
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
                            weight:
                              type: integer
                              format: int32
                          required:
                          - preference
                          - weight
                      requiredDuringSchedulingIgnoredDuringExecution:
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
                  podAffinity:
                    type: object
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        type: array
                        items:
                          type: object
                          properties:
                            podAffinityTerm:
                              type: object
                              properties:
                                labelSelector:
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
                                    matchLabels:
                                      type: object
                                      additionalProperties:
                                        type: string
                                matchLabelKeys:
                                  type: array
                                  items:
                                    type: string
                                mismatchLabelKeys:
                                  type: array
                                  items:
                                    type: string
                                namespaceSelector:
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
                                    matchLabels:
                                      type: object
                                      additionalProperties:
                                        type: string
                                namespaces:
                                  type: array
                                  items:
                                    type: string
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                            weight:
                              type: integer
                              format: int32
                          required:
                          - podAffinityTerm
                          - weight
                      requiredDuringSchedulingIgnoredDuringExecution:
                        type: array
                        items:
                          type: object
                          properties:
                            labelSelector:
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
                                matchLabels:
                                  type: object
                                  additionalProperties:
                                    type: string
                            matchLabelKeys:
                              type: array
                              items:
                                type: string
                            mismatchLabelKeys:
                              type: array
                              items:
                                type: string
                            namespaceSelector:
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
                                matchLabels:
                                  type: object
                                  additionalProperties:
                                    type: string
                            namespaces:
                              type: array
                              items:
                                type: string
                            topologyKey:
                              type: string
                          required:
                          - topologyKey
                  podAntiAffinity:
                    type: object
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        type: array
                        items:
                          type: object
                          properties:
                            podAffinityTerm:
                              type: object
                              properties:
                                labelSelector:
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
                                    matchLabels:
                                      type: object
                                      additionalProperties:
                                        type: string
                                matchLabelKeys:
                                  type: array
                                  items:
                                    type: string
                                mismatchLabelKeys:
                                  type: array
                                  items:
                                    type: string
                                namespaceSelector:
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
                                    matchLabels:
                                      type: object
                                      additionalProperties:
                                        type: string
                                namespaces:
                                  type: array
                                  items:
                                    type: string
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                            weight:
                              type: integer
                              format: int32
                          required:
                          - podAffinityTerm
                          - weight
                      requiredDuringSchedulingIgnoredDuringExecution:
                        type: array
                        items:
                          type: object
                          properties:
                            labelSelector:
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
                                matchLabels:
                                  type: object
                                  additionalProperties:
                                    type: string
                            matchLabelKeys:
                              type: array
                              items:
                                type: string
                            mismatchLabelKeys:
                              type: array
                              items:
                                type: string
                            namespaceSelector:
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
                                matchLabels:
                                  type: object
                                  additionalProperties:
                                    type: string
                            namespaces:
                              type: array
                              items:
                                type: string
                            topologyKey:
                              type: string
                          required:
                          - topologyKey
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
              nodeSelector:
                type: object
                additionalProperties:
                  type: string
              schedulerName:
                type: string
              resources:
                type: object
                properties:
                  claims:
                    type: array
                    items:
                      type: object
                      properties:
                        name:
                          type: string
                        request:
                          type: string
                      required:
                      - name
                  limits:
                    type: object
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                      pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                  requests:
                    type: object
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                      pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
            description: |-
              Fluid's fields, plus `to.storage`, `to.storages`, `to.externalStorage.options`, `mode`, `verify`, `maxCost`,
              `dryRun`, `pause`, `cancel`, `priority`, `trigger`, `maxDelete`, `follow`, `repair`, `undo`, `deadlineSeconds`,
              `allowEmpty`, `allowStale`, `keepForeign`, `deleteBefore`, `allowLeftOut`, `oldSource`, `readSource`, `sourceLost`,
              `maxReplace`, `deleteForeign`, `relocateTables`, `restoreArchived`, `storageClass`, `serverSide`, `keepOwners`,
              `noDelete`, `bytesPerSecond`, `through`, `keepLocks`, `abandonChanges`, `headers`.
            required:
            - from
            - to
          status:
            type: object
            properties:
              phase:
                type: string
                description: The phase of an operation.
              reason:
                type: string
                description: The current activity while Executing; afterwards, the reason for the outcome.
              message:
                type: string
              notes:
                type: array
                items:
                  type: string
                description: Further facts about the outcome, or advice on what to do next. Each note is one sentence.
              problem:
                type: object
                properties:
                  reason:
                    type: string
                  message:
                    type: string
                  since:
                    type: string
                    format: date-time
                    description: The time since which the operation has been blocked.
                description: The problem that blocks the operation. It is cleared when the operation makes progress again.
                x-kubernetes-preserve-unknown-fields: true
              observedGeneration:
                type: integer
                format: int64
              executor:
                type: string
                description: The cluster whose agent runs the operation.
              progress:
                type: object
                properties:
                  filesDone:
                    type: integer
                    format: int64
                  filesTotal:
                    type: integer
                    format: int64
                  bytesDone:
                    type: integer
                    format: int64
                  bytesTotal:
                    type: integer
                    format: int64
                  bytesPerSecond:
                    type: number
                    format: double
                  etaSeconds:
                    type: number
                    format: double
                  bottleneck:
                    type: string
                    description: What limits the rate of a running copy.
                  nodes:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: How many machines take part in a running copy, if there is more than one.
                description: The progress of an operation, in files, bytes and seconds.
                x-kubernetes-preserve-unknown-fields: true
              startedTime:
                type: string
                format: date-time
              finishedTime:
                type: string
                format: date-time
              duration:
                type: string
                description: How long the operation took, or `Unfinished`, in the format that Fluid's clients read.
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
                description: The files that the operation left out or could not copy; `fluvial op report` lists them.
                x-kubernetes-preserve-unknown-fields: true
              dataLeftOut:
                type: integer
                format: int64
                description: |-
                  After a sync, a migration, a restore or a flow of them: how many entries with data were left out. The target
                  lacks them although the phase is Complete. Fifos and sockets do not count.
              scan:
                type: object
                properties:
                  number:
                    type: integer
                    format: int64
                    description: The value that the dataset's `status.scansAnswered` must reach.
                  answeredTime:
                    type: string
                    format: date-time
                  remark:
                    type: string
                    description: |-
                      Text to add to the result of an operation that reads a copy. It names the copy's version, and the time of that
                      version.
                description: The scan of the dataset's sources that the operation has requested.
                x-kubernetes-preserve-unknown-fields: true
              lastScheduleTime:
                type: string
                format: date-time
              lastSuccessfulTime:
                type: string
                format: date-time
              waitingFor:
                type: object
                properties:
                  operationComplete:
                    type: boolean
                description: Whether an operation is waiting for its predecessor. As in Fluid, `true` until the predecessor is complete.
                x-kubernetes-preserve-unknown-fields: true
              nodeAffinity:
                type: object
                properties:
                  preferredDuringSchedulingIgnoredDuringExecution:
                    type: array
                    items:
                      type: object
                      properties:
                        preference:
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
                                x-kubernetes-preserve-unknown-fields: true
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
                                x-kubernetes-preserve-unknown-fields: true
                          x-kubernetes-preserve-unknown-fields: true
                        weight:
                          type: integer
                          format: int32
                      x-kubernetes-preserve-unknown-fields: true
                  requiredDuringSchedulingIgnoredDuringExecution:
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
                                x-kubernetes-preserve-unknown-fields: true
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
                                x-kubernetes-preserve-unknown-fields: true
                          x-kubernetes-preserve-unknown-fields: true
                    x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-preserve-unknown-fields: true
              runs:
                type: object
                properties:
                  active:
                    type: array
                    items:
                      type: string
                    description: The names of the active runs.
                  nextScheduleTime:
                    type: string
                    format: date-time
                    description: When the next scheduled run starts.
                  decidedTime:
                    type: string
                    format: date-time
                    description: The time up to which triggers have been evaluated.
                  goesBy:
                    type: string
                    description: Identifies the trigger settings that were evaluated. When they change, runs that were due earlier are dropped.
                  seen:
                    type: array
                    items:
                      type: string
                    description: For each event rule, the state that was last observed.
                description: The scheduling state of a recurring operation. The other fields then describe its latest run.
                x-kubernetes-preserve-unknown-fields: true
              datasetUids:
                type: object
                description: |-
                  The uids of the datasets that the operation was created for, by name. It never works on a later dataset of the
                  same name.
                additionalProperties:
                  type: string
              version:
                type: integer
                format: int64
                description: The number of the version that is copied, if `spec.version` or a rollback selects one.
              plan:
                type: object
                properties:
                  route:
                    type: string
                    description: |-
                      `pull` (the target's agent reads the source), `server-side` (source and target are in one store with the same
                      keys, and the store copies by itself), `push` (the source's agent writes the target), `local`, or `relay` (the
                      target's agent reads through the source's agent). With several targets, the route is `fan-out` and this plan is
                      the sum of their plans.
                  executor:
                    type: string
                    description: The cluster whose agent moves the bytes.
                  through:
                    type: string
                    description: 'With `relay`: the cluster through whose agent the bytes are read.'
                  connection:
                    type: string
                    description: 'With `relay`: whether the two agents are connected directly or through a hub, and how to get a faster route.'
                  fromUri:
                    type: string
                  fromCluster:
                    type: string
                  toUri:
                    type: string
                  toCluster:
                    type: string
                  bytes:
                    type: integer
                    format: int64
                  files:
                    type: integer
                    format: int64
                  seconds:
                    type: number
                    format: double
                    description: The minimum duration given the caps of the Links on the path; absent if none has a cap.
                  stopSeconds:
                    type: integer
                    format: int64
                    description: 'In the dry run of a cutover: about how long writers must stop once the copy is up to date.'
                  cost:
                    type: number
                    format: double
                    description: The estimated cost of the legs and the requests; absent if it is unknown.
                  unpriced:
                    type: array
                    items:
                      type: string
                    description: 'If the cost is unknown: the information that is missing, such as a price.'
                  legs:
                    type: array
                    items:
                      description: Bytes that go from one site to another.
                      type: object
                      properties:
                        kind:
                          description: Which part of the route a leg is.
                          type: string
                        from:
                          description: The cluster, cloud and region of a store or an agent. Unknown fields are empty.
                          type: object
                          properties:
                            cluster:
                              type: string
                            cloud:
                              type: string
                            region:
                              type: string
                            assumed:
                              description: |-
                                The store's location is unknown, so it is assumed to be in the cluster that lists it. That assumption applies to
                                bandwidth limits and time windows, but not to prices.
                              type: boolean
                          x-kubernetes-preserve-unknown-fields: true
                        to:
                          description: The cluster, cloud and region of a store or an agent. Unknown fields are empty.
                          type: object
                          properties:
                            cluster:
                              type: string
                            cloud:
                              type: string
                            region:
                              type: string
                            assumed:
                              description: |-
                                The store's location is unknown, so it is assumed to be in the cluster that lists it. That assumption applies to
                                bandwidth limits and time windows, but not to prices.
                              type: boolean
                          x-kubernetes-preserve-unknown-fields: true
                        bytes:
                          type: integer
                          format: int64
                        link:
                          description: The Link whose price applies.
                          type: string
                        pricePerGB:
                          description: The price per GB. It is absent if unknown, and then so is `cost`.
                          type: number
                          format: double
                        cost:
                          type: number
                          format: double
                      x-kubernetes-preserve-unknown-fields: true
                  requests:
                    type: array
                    items:
                      description: The requests to one object store.
                      type: object
                      properties:
                        uri:
                          type: string
                        reads:
                          type: integer
                          format: int64
                        writes:
                          description: The number of write requests, including copies and listings.
                          type: integer
                          format: int64
                        cost:
                          description: The cost of the requests. Absent if no Storage has prices for them.
                          type: number
                          format: double
                      x-kubernetes-preserve-unknown-fields: true
                  idleMonth:
                    type: object
                    properties:
                      listings:
                        type: integer
                        format: int64
                        description: How often each source and each target is listed.
                      requests:
                        type: array
                        items:
                          description: The requests to one object store.
                          type: object
                          properties:
                            uri:
                              type: string
                            reads:
                              type: integer
                              format: int64
                            writes:
                              description: The number of write requests, including copies and listings.
                              type: integer
                              format: int64
                            cost:
                              description: The cost of the requests. Absent if no Storage has prices for them.
                              type: number
                              format: double
                          x-kubernetes-preserve-unknown-fields: true
                      queueRequests:
                        type: integer
                        format: int64
                        description: The number of requests to the sources' SQS queues.
                    description: The requests that a continuous sync sends to the stores in 30 days if nothing changes.
                    x-kubernetes-preserve-unknown-fields: true
                  archived:
                    type: object
                    properties:
                      files:
                        type: integer
                        format: int64
                      bytes:
                        type: integer
                        format: int64
                      cost:
                        type: number
                        format: double
                        description: The cost of restoring the objects; absent if unknown. With `restoreArchived`, it is included in the plan's cost.
                    description: The objects that the source must restore before they can be copied.
                    x-kubernetes-preserve-unknown-fields: true
                  room:
                    type: object
                    properties:
                      agentBytes:
                        type: integer
                        format: int64
                        description: The most that the executor's data directory needs during a pass.
                      hubBytes:
                        type: integer
                        format: int64
                        description: What each hub needs for one version.
                    description: 'For a large source: the disk space that Fluvial''s own records of the files will take.'
                    x-kubernetes-preserve-unknown-fields: true
                  staysBehind:
                    type: array
                    items:
                      type: string
                    description: 'In a dry run from a bucket: what the bucket has that is not copied, such as old object versions.'
                  serverSide:
                    type: string
                    description: |-
                      For a sync: a note on how many bytes the store copies by itself and how many go through the agent, or on what
                      `serverSide` would save.
                  suggestion:
                    type: string
                    description: 'In a dry run: how much `through` would save, if a sample of the files shows that it is worthwhile.'
                  reasons:
                    type: array
                    items:
                      type: string
                    description: Why this route was chosen, and why the others were not.
                description: The chosen route and the reasons for it.
                x-kubernetes-preserve-unknown-fields: true
              refusal:
                type: object
                properties:
                  reason:
                    type: string
                    description: The reason with which the real run would fail, such as `TooManyDeletions` or `OverBudget`.
                  message:
                    type: string
                description: 'After a dry run: why the real run would stop. Absent if the dry run found nothing that would stop it.'
                x-kubernetes-preserve-unknown-fields: true
              root:
                type: string
                description: The manifest root of the data at the target.
              changes:
                type: object
                properties:
                  added:
                    type: integer
                    format: int64
                  changed:
                    type: integer
                    format: int64
                  renamed:
                    type: integer
                    format: int64
                    description: The files that were moved inside the target, without a transfer.
                  removed:
                    type: integer
                    format: int64
                  compared:
                    type: integer
                    format: int64
                    description: |-
                      In a plan: the files that the target has with the right size, and that must still be compared. In a result: the
                      files that were found equal, and so were not written.
                  unchanged:
                    type: integer
                    format: int64
                  bytes:
                    type: integer
                    format: int64
                    description: The size of the added and changed files.
                  serverSide:
                    type: integer
                    format: int64
                    description: The part of `bytes` that the store copies by itself, with `serverSide`.
                  locked:
                    type: integer
                    format: int64
                    description: The objects that got a retention date or a legal hold, with `keepLocks`.
                  wireBytes:
                    type: integer
                    format: int64
                    description: 'In the result of a relay: the bytes that passed between the two agents, including listings.'
                  savedBytes:
                    type: integer
                    format: int64
                    description: |-
                      In the result of a relay: the size of the files that were written, minus the bytes that passed between the
                      agents.
                  comparedBytes:
                    type: integer
                    format: int64
                    description: 'In a plan: the most bytes that comparing files reads from the source.'
                  previousFiles:
                    type: integer
                    format: int64
                    description: The number of the dataset's files that the target had before the pass.
                  heldBack:
                    type: integer
                    format: int64
                    description: The files that were removed at the source but stay at the target, because other files could not be copied.
                  replacedForeign:
                    type: integer
                    format: int64
                    description: The changed files that replace a file which Fluvial did not write.
                  takenOver:
                    type: integer
                    format: int64
                    description: The compared files that Fluvial did not write. In a plan, they may still turn out to differ from the source.
                  vacuumed:
                    type: integer
                    format: int64
                    description: |-
                      The removed files that belonged to a table, such as a Delta Lake table, whose commits no longer need them. They
                      are counted only if the pass would otherwise exceed its limit on deletions.
                  doubtful:
                    type: integer
                    format: int64
                    description: |-
                      The files whose removal is postponed: a table at the source has lost too many of them, and they may still be
                      needed.
                  foreignInTables:
                    type: integer
                    format: int64
                    description: |-
                      The files that only the target has, that Fluvial did not write, and that lie in a table or in a directory with a
                      marker such as `_SUCCESS`.
                  removedForeign:
                    type: integer
                    format: int64
                    description: The files that Fluvial did not write, and that the pass removes.
                  stoppedTables:
                    type: integer
                    format: int64
                    description: The tables to which nothing is written, because they have a commit that Fluvial did not write.
                  changedMeanwhile:
                    type: integer
                    format: int64
                    description: The files that changed at the source after the pass had listed them.
                  alike:
                    type: integer
                    format: int64
                    description: 'In a plan: the compared files that Fluvial did not write, and that have the source''s size, time and mode.'
                  metadataOnly:
                    type: integer
                    format: int64
                    description: 'In a result: the changed files that got only new metadata, such as a mode, and were not transferred.'
                description: The changes that the last pass made, or that a dry run would make.
                x-kubernetes-preserve-unknown-fields: true
              account:
                type: object
                properties:
                  source:
                    type: integer
                    format: int64
                    description: 'The entries that the source lists: the sum of `equal`, `copied`, `leftOut` and `failed`.'
                  target:
                    type: integer
                    format: int64
                    description: |-
                      The entries that the target lists: the sum of `equal`, `copied`, `outdated`, `excluded`, `foreign` and
                      `retained`.
                  equal:
                    type: integer
                    format: int64
                    description: The entries that the target had already.
                  copied:
                    type: integer
                    format: int64
                    description: The entries that were written or renamed.
                  leftOut:
                    type: integer
                    format: int64
                    description: The entries of the source that the copy cannot hold, or that vanished or kept changing.
                  failed:
                    type: integer
                    format: int64
                    description: The entries of the source that could not be copied.
                  removed:
                    type: integer
                    format: int64
                    description: The entries that were removed from the target.
                  excluded:
                    type: integer
                    format: int64
                    description: The entries at the target that a filter excludes.
                  foreign:
                    type: integer
                    format: int64
                    description: The entries that only the target has, and that Fluvial did not write.
                  retained:
                    type: integer
                    format: int64
                    description: The entries that have left the source, and stay at the target.
                  outdated:
                    type: integer
                    format: int64
                    description: |-
                      The entries counted in `leftOut` or `failed` for which the target has an entry at the same path, which may
                      differ.
                  extraDirectories:
                    type: integer
                    format: int64
                    description: The empty directories that only the target has.
                  lostAttributes:
                    type: integer
                    format: int64
                    description: The entries whose copies lack some of their attributes, such as tags.
                description: Counts of the entries in the source and the target after the last pass. `report` lists those that differ.
                x-kubernetes-preserve-unknown-fields: true
              sourceReport:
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
                description: |-
                  The entries that the source has and that the last pass could not copy, because it read another copy which lacks
                  them. Set only if the pass has a report of its own too.
                x-kubernetes-preserve-unknown-fields: true
              follow:
                type: object
                properties:
                  syncedTime:
                    type: string
                    format: date-time
                    description: When the last complete pass began. The mirror has every change that was made before that time.
                  lagSeconds:
                    type: integer
                    format: int64
                    description: |-
                      How far the mirror may be behind: the seconds since `syncedTime`, or else since the operation was created,
                      accurate to 10 s or 10%. While watches or polls report no change, the lag does not grow.
                  passes:
                    type: integer
                    format: int64
                    description: The number of passes that have ended.
                  failures:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: How many of the latest passes have failed in a row.
                  seen:
                    type: string
                    description: Identifies the edits and rescans that the last pass covers.
                  seenChanges:
                    type: integer
                    format: int64
                    description: The dataset's `listedChanges` when the last pass became due.
                  copiedChanges:
                    type: integer
                    format: int64
                    description: The dataset's `listedChanges` when the last complete pass began.
                  fullPassTime:
                    type: string
                    format: date-time
                    description: When the next full pass is due. Until then, passes list only the paths that notifications have named.
                  removals:
                    type: array
                    items:
                      description: The number of files that a follower has recently removed from one mirror, minus the files that it has added since.
                      type: object
                      properties:
                        storage:
                          type: string
                        hours:
                          description: The removals per hour, oldest first.
                          type: array
                          items:
                            description: The removals of the hour that began at `time`.
                            type: object
                            properties:
                              time:
                                type: string
                                format: date-time
                              files:
                                type: integer
                                format: int64
                            x-kubernetes-preserve-unknown-fields: true
                        stopped:
                          description: The limit on deletions has stopped the follower, so these removals keep counting however old they become.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                    description: The recent removals, for each target that has any.
                  watch:
                    type: string
                    description: Whether the source folders are watched for changes, and if not, why.
                  watchCursor:
                    type: string
                    description: How far the reports of the folder watch have been read.
                  changedPrefixes:
                    type: array
                    items:
                      type: string
                    description: The path prefixes that the folder watch has reported as changed, for the next pass.
                  passPrefixes:
                    type: array
                    items:
                      type: string
                    description: The path prefixes that the folder watch has reported as changed, for the pass that is due or running.
                  restedTime:
                    type: string
                    format: date-time
                    description: Until this time, reports of the folder watch do not start a full pass.
                  quietTime:
                    type: string
                    format: date-time
                    description: The time since which full passes have found no changes.
                  wasNotified:
                    type: boolean
                    description: Whether changes that notifications reported have been copied since the last full pass.
                  polls:
                    type: object
                    properties:
                      afterPass:
                        type: integer
                        format: int64
                        description: |-
                          The number of the pass after which the polls began. `passSeconds` is the duration of that pass, and
                          `quietSeconds` is how long nothing had changed by then.
                      passSeconds:
                        type: integer
                        format: int64
                      quietSeconds:
                        type: integer
                        format: int64
                      fingerprint:
                        type: string
                        description: The hash of the polls' listings when the last pass became due.
                      replacePasses:
                        type: boolean
                        description: |-
                          Whether the polls replace passes, because a full pass found source and mirror equal and the hash has not changed
                          since.
                    description: |-
                      The periodic listings that agents make on their own while a follower's source does not change. An agent reports only
                      when the hash of its listing changes.
                    x-kubernetes-preserve-unknown-fields: true
                  lagBoundSeconds:
                    type: integer
                    format: int64
                    description: |-
                      The most that the mirror can be behind, in seconds, as long as a folder watch or the agents' polls report no
                      change.
                  lagTime:
                    type: string
                    format: date-time
                    description: |-
                      The time from which the lag is counted once folder watches or polls no longer bound it. It applies only if it is
                      later than `syncedTime`.
                description: How far behind its source a followed mirror is.
                x-kubernetes-preserve-unknown-fields: true
              targets:
                type: array
                items:
                  description: The status of one target of a migration with several targets.
                  type: object
                  properties:
                    storage:
                      type: string
                    operation:
                      description: The name of the DataMigrate that copies to this target, once it has been created.
                      type: string
                    after:
                      description: Another target whose copy this target waits for and then reads, because that costs less.
                      type: string
                    phase:
                      description: The phase of an operation.
                      type: string
                    reason:
                      type: string
                    message:
                      type: string
                    maxCost:
                      description: This target's share of `spec.maxCost`.
                      type: number
                      format: double
                    plan:
                      description: The chosen route and the reasons for it.
                      type: object
                      properties:
                        route:
                          description: |-
                            `pull` (the target's agent reads the source), `server-side` (source and target are in one store with the same
                            keys, and the store copies by itself), `push` (the source's agent writes the target), `local`, or `relay` (the
                            target's agent reads through the source's agent). With several targets, the route is `fan-out` and this plan is
                            the sum of their plans.
                          type: string
                        executor:
                          description: The cluster whose agent moves the bytes.
                          type: string
                        through:
                          description: 'With `relay`: the cluster through whose agent the bytes are read.'
                          type: string
                        connection:
                          description: 'With `relay`: whether the two agents are connected directly or through a hub, and how to get a faster route.'
                          type: string
                        fromUri:
                          type: string
                        fromCluster:
                          type: string
                        toUri:
                          type: string
                        toCluster:
                          type: string
                        bytes:
                          type: integer
                          format: int64
                        files:
                          type: integer
                          format: int64
                        seconds:
                          description: The minimum duration given the caps of the Links on the path; absent if none has a cap.
                          type: number
                          format: double
                        stopSeconds:
                          description: 'In the dry run of a cutover: about how long writers must stop once the copy is up to date.'
                          type: integer
                          format: int64
                        cost:
                          description: The estimated cost of the legs and the requests; absent if it is unknown.
                          type: number
                          format: double
                        unpriced:
                          description: 'If the cost is unknown: the information that is missing, such as a price.'
                          type: array
                          items:
                            type: string
                        legs:
                          type: array
                          items:
                            description: Bytes that go from one site to another.
                            type: object
                            properties:
                              kind:
                                description: Which part of the route a leg is.
                                type: string
                              from:
                                description: The cluster, cloud and region of a store or an agent. Unknown fields are empty.
                                type: object
                                properties:
                                  cluster:
                                    type: string
                                  cloud:
                                    type: string
                                  region:
                                    type: string
                                  assumed:
                                    description: |-
                                      The store's location is unknown, so it is assumed to be in the cluster that lists it. That assumption applies to
                                      bandwidth limits and time windows, but not to prices.
                                    type: boolean
                                x-kubernetes-preserve-unknown-fields: true
                              to:
                                description: The cluster, cloud and region of a store or an agent. Unknown fields are empty.
                                type: object
                                properties:
                                  cluster:
                                    type: string
                                  cloud:
                                    type: string
                                  region:
                                    type: string
                                  assumed:
                                    description: |-
                                      The store's location is unknown, so it is assumed to be in the cluster that lists it. That assumption applies to
                                      bandwidth limits and time windows, but not to prices.
                                    type: boolean
                                x-kubernetes-preserve-unknown-fields: true
                              bytes:
                                type: integer
                                format: int64
                              link:
                                description: The Link whose price applies.
                                type: string
                              pricePerGB:
                                description: The price per GB. It is absent if unknown, and then so is `cost`.
                                type: number
                                format: double
                              cost:
                                type: number
                                format: double
                            x-kubernetes-preserve-unknown-fields: true
                        requests:
                          type: array
                          items:
                            description: The requests to one object store.
                            type: object
                            properties:
                              uri:
                                type: string
                              reads:
                                type: integer
                                format: int64
                              writes:
                                description: The number of write requests, including copies and listings.
                                type: integer
                                format: int64
                              cost:
                                description: The cost of the requests. Absent if no Storage has prices for them.
                                type: number
                                format: double
                            x-kubernetes-preserve-unknown-fields: true
                        idleMonth:
                          description: The requests that a continuous sync sends to the stores in 30 days if nothing changes.
                          type: object
                          properties:
                            listings:
                              description: How often each source and each target is listed.
                              type: integer
                              format: int64
                            requests:
                              type: array
                              items:
                                description: The requests to one object store.
                                type: object
                                properties:
                                  uri:
                                    type: string
                                  reads:
                                    type: integer
                                    format: int64
                                  writes:
                                    description: The number of write requests, including copies and listings.
                                    type: integer
                                    format: int64
                                  cost:
                                    description: The cost of the requests. Absent if no Storage has prices for them.
                                    type: number
                                    format: double
                                x-kubernetes-preserve-unknown-fields: true
                            queueRequests:
                              description: The number of requests to the sources' SQS queues.
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        archived:
                          description: The objects that the source must restore before they can be copied.
                          type: object
                          properties:
                            files:
                              type: integer
                              format: int64
                            bytes:
                              type: integer
                              format: int64
                            cost:
                              description: The cost of restoring the objects; absent if unknown. With `restoreArchived`, it is included in the plan's cost.
                              type: number
                              format: double
                          x-kubernetes-preserve-unknown-fields: true
                        room:
                          description: 'For a large source: the disk space that Fluvial''s own records of the files will take.'
                          type: object
                          properties:
                            agentBytes:
                              description: The most that the executor's data directory needs during a pass.
                              type: integer
                              format: int64
                            hubBytes:
                              description: What each hub needs for one version.
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        staysBehind:
                          description: 'In a dry run from a bucket: what the bucket has that is not copied, such as old object versions.'
                          type: array
                          items:
                            type: string
                        serverSide:
                          description: |-
                            For a sync: a note on how many bytes the store copies by itself and how many go through the agent, or on what
                            `serverSide` would save.
                          type: string
                        suggestion:
                          description: 'In a dry run: how much `through` would save, if a sample of the files shows that it is worthwhile.'
                          type: string
                        reasons:
                          description: Why this route was chosen, and why the others were not.
                          type: array
                          items:
                            type: string
                      x-kubernetes-preserve-unknown-fields: true
                    changes:
                      description: |-
                        How a copy differs from its source, counted in files and links. In a plan, this is what a pass would do. In a
                        result, it is what the pass did.
                      type: object
                      properties:
                        added:
                          type: integer
                          format: int64
                        changed:
                          type: integer
                          format: int64
                        renamed:
                          description: The files that were moved inside the target, without a transfer.
                          type: integer
                          format: int64
                        removed:
                          type: integer
                          format: int64
                        compared:
                          description: |-
                            In a plan: the files that the target has with the right size, and that must still be compared. In a result: the
                            files that were found equal, and so were not written.
                          type: integer
                          format: int64
                        unchanged:
                          type: integer
                          format: int64
                        bytes:
                          description: The size of the added and changed files.
                          type: integer
                          format: int64
                        serverSide:
                          description: The part of `bytes` that the store copies by itself, with `serverSide`.
                          type: integer
                          format: int64
                        locked:
                          description: The objects that got a retention date or a legal hold, with `keepLocks`.
                          type: integer
                          format: int64
                        wireBytes:
                          description: 'In the result of a relay: the bytes that passed between the two agents, including listings.'
                          type: integer
                          format: int64
                        savedBytes:
                          description: |-
                            In the result of a relay: the size of the files that were written, minus the bytes that passed between the
                            agents.
                          type: integer
                          format: int64
                        comparedBytes:
                          description: 'In a plan: the most bytes that comparing files reads from the source.'
                          type: integer
                          format: int64
                        previousFiles:
                          description: The number of the dataset's files that the target had before the pass.
                          type: integer
                          format: int64
                        heldBack:
                          description: The files that were removed at the source but stay at the target, because other files could not be copied.
                          type: integer
                          format: int64
                        replacedForeign:
                          description: The changed files that replace a file which Fluvial did not write.
                          type: integer
                          format: int64
                        takenOver:
                          description: The compared files that Fluvial did not write. In a plan, they may still turn out to differ from the source.
                          type: integer
                          format: int64
                        vacuumed:
                          description: |-
                            The removed files that belonged to a table, such as a Delta Lake table, whose commits no longer need them. They
                            are counted only if the pass would otherwise exceed its limit on deletions.
                          type: integer
                          format: int64
                        doubtful:
                          description: |-
                            The files whose removal is postponed: a table at the source has lost too many of them, and they may still be
                            needed.
                          type: integer
                          format: int64
                        foreignInTables:
                          description: |-
                            The files that only the target has, that Fluvial did not write, and that lie in a table or in a directory with a
                            marker such as `_SUCCESS`.
                          type: integer
                          format: int64
                        removedForeign:
                          description: The files that Fluvial did not write, and that the pass removes.
                          type: integer
                          format: int64
                        stoppedTables:
                          description: The tables to which nothing is written, because they have a commit that Fluvial did not write.
                          type: integer
                          format: int64
                        changedMeanwhile:
                          description: The files that changed at the source after the pass had listed them.
                          type: integer
                          format: int64
                        alike:
                          description: 'In a plan: the compared files that Fluvial did not write, and that have the source''s size, time and mode.'
                          type: integer
                          format: int64
                        metadataOnly:
                          description: 'In a result: the changed files that got only new metadata, such as a mode, and were not transferred.'
                          type: integer
                          format: int64
                      x-kubernetes-preserve-unknown-fields: true
                    progress:
                      description: The progress of an operation, in files, bytes and seconds.
                      type: object
                      properties:
                        filesDone:
                          type: integer
                          format: int64
                        filesTotal:
                          type: integer
                          format: int64
                        bytesDone:
                          type: integer
                          format: int64
                        bytesTotal:
                          type: integer
                          format: int64
                        bytesPerSecond:
                          type: number
                          format: double
                        etaSeconds:
                          type: number
                          format: double
                        bottleneck:
                          description: What limits the rate of a running copy.
                          type: string
                        nodes:
                          description: How many machines take part in a running copy, if there is more than one.
                          type: integer
                          format: int64
                          maximum: 4294967295
                      x-kubernetes-preserve-unknown-fields: true
                    dataLeftOut:
                      description: How many entries with data this target lacks, because they were left out.
                      type: integer
                      format: int64
                    root:
                      description: The manifest root of this target's copy.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: 'With `to.storages`: the status of each target.'
              copies:
                type: array
                items:
                  description: The result of checking one copy.
                  type: object
                  properties:
                    storage:
                      type: string
                    uri:
                      type: string
                    result:
                      type: string
                    repaired:
                      description: The number of files that were repaired.
                      type: integer
                      format: int64
                    repairedFrom:
                      description: The sources from which a repair was attempted.
                      type: array
                      items:
                        type: string
                    message:
                      description: Why the copy could not be checked or repaired.
                      type: string
                    report:
                      description: 'The summary of a file report: its counts, a few examples, and where the full list is stored.'
                      type: object
                      properties:
                        failed:
                          description: The number of files that could not be read or written, or are damaged.
                          type: integer
                          format: int64
                        leftOut:
                          description: The number of entries that a dataset cannot hold, or that vanished from the source.
                          type: integer
                          format: int64
                        withoutData:
                          description: Those of `leftOut` that hold no data, such as fifos and sockets.
                          type: integer
                          format: int64
                        reasons:
                          description: The number of rows for each reason.
                          type: object
                          additionalProperties:
                            type: integer
                            format: int64
                        examples:
                          description: The first few files that failed or, if none failed, the first few that were left out.
                          type: array
                          items:
                            type: string
                        causes:
                          description: The differences in the report, grouped by their cause. Only the few most serious causes are listed.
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
                        rowsRoot:
                          description: The root hash of the blocks that hold the full report.
                          type: string
                        unsupportedHash:
                          description: A hash of the entries that a dataset cannot hold, which tells whether two reports have the same ones.
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-preserve-unknown-fields: true
                description: The copies that were checked.
              excluded:
                type: array
                items:
                  type: string
                description: 'After a cutover: the paths in the mirror that are left out of the dataset.'
              tables:
                type: array
                items:
                  description: A table that names its files by absolute paths.
                  type: object
                  properties:
                    path:
                      description: The table's directory in the dataset; `.` is the top directory.
                      type: string
                    metadata:
                      description: The URI of the new metadata file, once it is written. Register it in the table's catalog.
                      type: string
                    from:
                      description: |-
                        The name of the metadata file from which the new file is made. It should be the file that the table's catalog
                        currently names.
                      type: string
                    problem:
                      description: Why the table cannot be relocated.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: |-
                  The first 100 tables that a cutover found, starting with those that have a problem. With `relocateTables`, the
                  operation's report lists all tables.
              warnings:
                type: array
                items:
                  type: string
                description: |-
                  Problems that programs reading the copy would have after a cutover. They are shown before the switch, and in a
                  dry run.
              passes:
                type: object
                properties:
                  ended:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: The number of passes that have ended, including estimates and checks.
                  estimated:
                    type: boolean
                    description: Whether `status.changes` is an estimate for the next pass.
                  traffic:
                    type: object
                    properties:
                      read:
                        type: array
                        items:
                          description: 'An amount of file data: its bytes, and the requests that transfer them.'
                          type: object
                          properties:
                            bytes:
                              type: integer
                              format: int64
                            requests:
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        description: The data that the agent reads from each source.
                      written:
                        type: object
                        properties:
                          bytes:
                            type: integer
                            format: int64
                          requests:
                            type: integer
                            format: int64
                        description: The data that the agent writes to the target.
                        x-kubernetes-preserve-unknown-fields: true
                      compared:
                        type: object
                        properties:
                          bytes:
                            type: integer
                            format: int64
                          requests:
                            type: integer
                            format: int64
                        description: The data that the agent reads from the target, to compare files that are already there.
                        x-kubernetes-preserve-unknown-fields: true
                      copied:
                        type: object
                        properties:
                          bytes:
                            type: integer
                            format: int64
                          requests:
                            type: integer
                            format: int64
                        description: The data that the store copies from the source to the target by itself.
                        x-kubernetes-preserve-unknown-fields: true
                      reused:
                        type: object
                        properties:
                          bytes:
                            type: integer
                            format: int64
                          requests:
                            type: integer
                            format: int64
                        description: The data that stays inside the target's Storage, because files are renamed or taken from the previous copy.
                        x-kubernetes-preserve-unknown-fields: true
                      archived:
                        type: array
                        items:
                          description: 'An amount of file data: its bytes, and the requests that transfer them.'
                          type: object
                          properties:
                            bytes:
                              type: integer
                              format: int64
                            requests:
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        description: |-
                          For each source: the archived objects that the target lacks, with one request per object. Empty if there are
                          none.
                      retrieved:
                        type: array
                        items:
                          type: integer
                          format: int64
                        description: 'For each source: how many of the bytes read may have a retrieval fee. Empty if there are none.'
                      has_classes:
                        type: boolean
                        description: Whether an S3 source has objects in another storage class than the standard one.
                      relayed_percent:
                        type: integer
                        format: int64
                        description: What a relay would send of a sample of the files to write, in per cent of their size, if a sample was taken.
                    description: The data that the next pass would move, according to that estimate.
                    x-kubernetes-preserve-unknown-fields: true
                  roundTime:
                    type: string
                    format: date-time
                    description: When the current round over several targets began.
                  sourceProblem:
                    type: string
                    description: Why the sources could not be listed. While this is set, the next pass reads a copy if that is allowed.
                  needsOldSource:
                    type: object
                    properties:
                      reason:
                        type: string
                        description: The reason with which the real run would fail, such as `TooManyDeletions` or `OverBudget`.
                      message:
                        type: string
                    description: 'Why a cutover must not switch without `allowLeftOut`: tables or locks need the old source.'
                    x-kubernetes-preserve-unknown-fields: true
                  unreadable:
                    type: array
                    items:
                      type: string
                    description: The sources and copies that earlier passes failed to read. The next pass reads a different one, if there is any.
                  lost:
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
                    description: The files that a cutover to an earlier version leaves out, because no copy has them.
                    x-kubernetes-preserve-unknown-fields: true
                  privateStores:
                    type: object
                    properties:
                      ends:
                        type: object
                        properties:
                          source:
                            type: boolean
                          target:
                            type: boolean
                        description: Selects the source of a copy, its target, both or neither.
                        x-kubernetes-preserve-unknown-fields: true
                      errors:
                        type: array
                        items:
                          type: string
                      time:
                        type: string
                        format: date-time
                    description: |-
                      The stores that an agent in another cluster could not reach. The next pass accesses each through the agent of
                      the store's own cluster.
                    x-kubernetes-preserve-unknown-fields: true
                  nextTime:
                    type: string
                    format: date-time
                  tookOver:
                    type: boolean
                    description: A pass has used `takeOver`, so the option does not apply to later passes.
                  deadline:
                    type: string
                    format: date-time
                    description: When a cutover gives up, or a sync stops waiting for the description of its copy.
                  comparingSeconds:
                    type: integer
                    format: int64
                    description: How long the last pass took to list and compare both ends, if the source is large.
                  result:
                    type: string
                    description: |-
                      The result message, while a cutover waits for the scan of its new source, or a sync for the description of its
                      copy.
                  remark:
                    type: string
                    description: |-
                      For an undo: text that is added to the result message. It names changes that were not copied back or could not
                      be counted, and says what happens to the mirror and the version that the dataset stops using. For a repair
                      from an old source: the start of that message.
                  relocated:
                    type: boolean
                    description: The cutover has relocated its tables after the switch.
                  tookBack:
                    type: boolean
                    description: |-
                      Whether the cutover has added files to the dataset that were written to the copy during an earlier time as the
                      source.
                description: What the controller remembers between the passes of an operation.
                x-kubernetes-preserve-unknown-fields: true
              infos:
                type: object
                additionalProperties:
                  type: string
            description: The observed state of the operation.
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
        description: A migration of one dataset.
    additionalPrinterColumns:
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Duration
      type: string
      jsonPath: .status.duration
    - name: Dataset
      type: string
      jsonPath: .spec.from.dataset.name
    - name: To
      type: string
      jsonPath: .spec.to.*['name','uri']
    - name: Bytes
      type: integer
      jsonPath: .status.progress.bytesDone
    - name: Total
      type: integer
      jsonPath: .status.progress.bytesTotal
    - name: Problem
      type: string
      jsonPath: .status.problem.reason
    subresources:
      status: {}
