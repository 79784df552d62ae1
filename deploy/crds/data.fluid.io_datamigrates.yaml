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
                          The directory of a mirror in the Storage; `/` is the Storage itself. By default that of the dataset's mirror there,
                          or else the dataset's name, with `NAMESPACE.` before it outside the namespace `default`.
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
                            The directory of a mirror in the Storage; `/` is the Storage itself. By default that of the dataset's mirror there,
                            or else the dataset's name, with `NAMESPACE.` before it outside the namespace `default`.
                          type: string
                    description: Several targets, in place of `storage`.
                  externalStorage:
                    type: object
                    properties:
                      uri:
                        type: string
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
                                      description: Only where the referring object has no namespace of its own; `default` if empty.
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
                        description: The cloud that it is in, for Links and their prices. By default that of a Storage around it, or of its address.
                      region:
                        type: string
                        description: Its region in that cloud.
                    description: |-
                      An external location that is not a Storage. As a target it must not exist yet, and does not become a home of the
                      dataset.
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
                          The directory of a mirror in the Storage; `/` is the Storage itself. By default that of the dataset's mirror there,
                          or else the dataset's name, with `NAMESPACE.` before it outside the namespace `default`.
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
                            The directory of a mirror in the Storage; `/` is the Storage itself. By default that of the dataset's mirror there,
                            or else the dataset's name, with `NAMESPACE.` before it outside the namespace `default`.
                          type: string
                    description: Several targets, in place of `storage`.
                  externalStorage:
                    type: object
                    properties:
                      uri:
                        type: string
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
                                      description: Only where the referring object has no namespace of its own; `default` if empty.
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
                        description: The cloud that it is in, for Links and their prices. By default that of a Storage around it, or of its address.
                      region:
                        type: string
                        description: Its region in that cloud.
                    description: |-
                      An external location that is not a Storage. As a target it must not exist yet, and does not become a home of the
                      dataset.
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
                  The number, tag, root or time of the version to copy. By default it is what the sources have, or the version that the
                  dataset is rolled back to.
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
                  How many files may have left the source; by default half. With more, a sync stops, and a migration keeps the
                  previous copy.
              maxReplace:
                type: integer
                format: int64
                minimum: 0
                description: 'With mode `sync`: how many of the mirror''s files the version of the last scan may replace or remove; by default any number.'
              allowEmpty:
                type: boolean
                description: 'With mode `sync` or `cutover`: a source without files may empty the mirror.'
              allowStale:
                type: boolean
                description: 'With mode `sync`, without `follow`: if the source cannot be listed, read a copy of its last known version.'
              keepForeign:
                type: boolean
                description: 'With mode `sync` or `cutover`: stop rather than replace or take over a file that Fluvial did not write.'
              deleteBefore:
                type: boolean
                description: 'With mode `sync` or `cutover`: remove the files that have left the source before copying, to make room.'
              deleteForeign:
                type: boolean
                description: 'With mode `sync` or `cutover`: remove the files that Fluvial did not write from the copy''s tables and marked directories.'
              serverSide:
                type: boolean
                description: 'With mode `sync` or `cutover`: have the store copy the objects that its own checksums can prove. They get no digests.'
              follow:
                type: object
                properties:
                  intervalSeconds:
                    type: integer
                    format: int64
                    minimum: 0
                    description: |-
                      The pause between full passes. By default five times as long as the last one took, at least 10 s, and doubling
                      up to 10 min while they find nothing. A rescan ends it early. Notifications and watched folders cause passes in between.
                    maximum: 4294967295
                description: With mode `sync`.
              repair:
                type: boolean
                description: 'With mode `verify`: write damaged files again, from another copy or the source.'
              undo:
                type: boolean
                description: 'With mode `cutover`: read from the sources in the dataset''s spec again.'
              sourceLost:
                type: boolean
                description: |-
                  With mode `cutover`: the source is gone, so a copy is verified and becomes the source as it is. Without `to.storage`, that is
                  the copy with the latest version. With `version`, the copy goes back to that one first, even if the source still answers.
              deadlineSeconds:
                type: integer
                format: int64
                minimum: 0
                description: 'With mode `cutover`: how long the source may keep changing after the first pass. Defaults to 30.'
                maximum: 4294967295
              allowLeftOut:
                type: boolean
                description: |-
                  With mode `cutover`: switch although the source has entries that the dataset cannot hold, or tables that cannot be relocated.
                  With `sourceLost`: switch without the files that are lost in the copy.
              relocateTables:
                type: boolean
                description: 'With mode `cutover`: write metadata that makes Iceberg tables read and write their new place.'
              restoreArchived:
                type: string
                enum:
                - bulk
                - standard
                - expedited
                description: Have the source restore its archived objects at this speed, wait for them, and copy them.
              storageClass:
                type: string
                description: The storage class of the objects that it writes, in place of the target's option `storage_class`.
              oldSource:
                type: boolean
                description: 'With mode `verify`: compare the sources that a cutover has left with what it copied, in place of checking copies.'
              readSource:
                type: boolean
                description: |-
                  With mode `cutover`, or `oldSource`: read every file of the source, even if its size, time and ETag are unchanged.
                  A cutover then reads the mirror too, and compares the objects' metadata and tags.
              takeOver:
                type: boolean
                description: |-
                  With modes `sync` and `verify`: make the copy this dataset's, though it is claimed by another fleet, was a deleted
                  dataset's source, or has changed since the hub's snapshot.
              dryRun:
                type: boolean
                description: 'Plan only: the route and the bytes go to `status.plan`, and the operation ends Complete.'
              pause:
                type: boolean
                description: Pauses the operation. Progress is kept, and it resumes when this is unset.
              cancel:
                type: boolean
                description: Set to stop the operation; an unfinished new copy is removed, a mirror stays.
              parallelism:
                type: integer
                format: int64
                minimum: 0
                description: Parallel streams; automatic if not given. The API server of a cluster fills in Fluid's 1, which counts pods there.
                default: 1
                maximum: 4294967295
              priority:
                type: integer
                format: int32
                description: Queued operations with a higher priority start first. Defaults to 0.
              ttlSecondsAfterFinished:
                type: integer
                format: int64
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
              policy:
                type: string
                enum:
                - Once
                - Cron
                - OnEvent
                description: When an operation runs.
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
                          description: 'With `CloudEvent`: its type; any if not given.'
                          type: string
                      required:
                      - event
                    description: 'With `policy: OnEvent`: it runs whenever any of these happens.'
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
                          description: A label of nodes.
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
              Fluid's fields, plus `to.storage`, `to.storages`, `to.externalStorage.options`, `mode`, `verify`, `maxCost`, `dryRun`, `pause`,
              `cancel`, `priority`, `trigger`, `maxDelete`, `follow`, `repair`, `undo`, `deadlineSeconds`,
              `allowEmpty`, `allowStale`, `keepForeign`, `deleteBefore`, `allowLeftOut`, `oldSource`, `readSource`, `sourceLost`, `maxReplace`,
              `deleteForeign`, `relocateTables`, `restoreArchived`, `storageClass`, `serverSide`.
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
                    description: When it last got further.
                description: What holds it up, until it gets further.
                x-kubernetes-preserve-unknown-fields: true
              observedGeneration:
                type: integer
                format: int64
              executor:
                type: string
                description: The cluster whose agent does it.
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
                    description: How many machines carry out a running copy, if there are several.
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
                description: '`Unfinished`, or how long it took, as Fluid''s clients read it.'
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
                description: The files that it left out or could not copy; `fluvial op report` lists them.
                x-kubernetes-preserve-unknown-fields: true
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
                    description: 'For the result of an operation that reads a copy: which version that is, and of when.'
                description: The scan of the dataset's sources that it has asked for.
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
                    description: The state observed at that time, for each event rule.
                description: The scheduling state of a recurring operation. The other fields then describe its latest run.
                x-kubernetes-preserve-unknown-fields: true
              datasetUids:
                type: object
                description: The uids of the datasets that it was made for, by name. It does not work on a later dataset of the same name.
                additionalProperties:
                  type: string
              version:
                type: integer
                format: int64
                description: The number of the version that `spec.version` or a rollback has chosen.
              plan:
                type: object
                properties:
                  route:
                    type: string
                    description: |-
                      `pull` (the target's agent reads the source), `server-side` (source and target are one
                      store with the same keys, which copies by itself), `push` (the source's agent writes the target), `local`, or `relay`
                      (the target's agent reads through the source's). With several targets it is `fan-out`, and this is the sum of their plans.
                  executor:
                    type: string
                    description: The cluster whose agent moves the bytes.
                  through:
                    type: string
                    description: 'With `relay`: the cluster through whose agent they are read.'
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
                  cost:
                    type: number
                    format: double
                    description: The estimated cost of the legs and the requests; absent if it is unknown.
                  unpriced:
                    type: array
                    items:
                      type: string
                    description: What has to be declared for the cost to be known.
                  legs:
                    type: array
                    items:
                      description: Bytes that go from one site to another.
                      type: object
                      properties:
                        kind:
                          description: Which part of the way a leg is.
                          type: string
                        from:
                          description: A place. Whatever is not known of it is empty.
                          type: object
                          properties:
                            cluster:
                              type: string
                            cloud:
                              type: string
                            region:
                              type: string
                            assumed:
                              description: Nothing says where the store is. The cluster that lists it stands in for caps and windows, but not for prices.
                              type: boolean
                          x-kubernetes-preserve-unknown-fields: true
                        to:
                          description: A place. Whatever is not known of it is empty.
                          type: object
                          properties:
                            cluster:
                              type: string
                            cloud:
                              type: string
                            region:
                              type: string
                            assumed:
                              description: Nothing says where the store is. The cluster that lists it stands in for caps and windows, but not for prices.
                              type: boolean
                          x-kubernetes-preserve-unknown-fields: true
                        bytes:
                          type: integer
                          format: int64
                        link:
                          description: The Link whose price applies.
                          type: string
                        pricePerGB:
                          description: Absent if it is unknown, as is the cost.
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
                          description: Copies and listings included.
                          type: integer
                          format: int64
                        cost:
                          description: Absent if no Storage has prices for them.
                          type: number
                          format: double
                      x-kubernetes-preserve-unknown-fields: true
                  idleMonth:
                    type: object
                    properties:
                      listings:
                        type: integer
                        format: int64
                        description: How often each end is listed.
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
                              description: Copies and listings included.
                              type: integer
                              format: int64
                            cost:
                              description: Absent if no Storage has prices for them.
                              type: number
                              format: double
                          x-kubernetes-preserve-unknown-fields: true
                      queueRequests:
                        type: integer
                        format: int64
                        description: To the SQS queues of the sources.
                    description: What a follower asks of the stores in 30 days without a change.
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
                        description: Of restoring them; absent if it is unknown. With `restoreArchived` it is part of the plan's cost.
                    description: The objects that the source must restore before they can be copied.
                    x-kubernetes-preserve-unknown-fields: true
                  staysBehind:
                    type: array
                    items:
                      type: string
                    description: 'In a dry run from a whole bucket: what it has that is not copied.'
                  serverSide:
                    type: string
                    description: 'For a sync: how many bytes the store copies by itself and how many go through the agent, or that `serverSide` would apply.'
                  reasons:
                    type: array
                    items:
                      type: string
                    description: Why this route, and why not the others.
                description: The chosen route and the reasons for it.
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
                    description: Moved inside the target, without a transfer.
                  removed:
                    type: integer
                    format: int64
                  compared:
                    type: integer
                    format: int64
                    description: 'In a plan: at the target with the right size, and yet to be compared. In a result: found equal, and not written.'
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
                    description: How many of those bytes the store copies by itself, with `serverSide`.
                  comparedBytes:
                    type: integer
                    format: int64
                    description: 'In a plan: the bytes that comparing reads from the source at most.'
                  previousFiles:
                    type: integer
                    format: int64
                    description: The files of the dataset that the target had before.
                  heldBack:
                    type: integer
                    format: int64
                    description: Files that have left the source and stay at the target, because others could not be copied.
                  replacedForeign:
                    type: integer
                    format: int64
                    description: Of the changed files, those that replace one that Fluvial did not write.
                  takenOver:
                    type: integer
                    format: int64
                    description: Of the compared files, those that Fluvial did not write. In a plan they may yet turn out to differ.
                  vacuumed:
                    type: integer
                    format: int64
                    description: Of the removed files, those that the commits of their tables no longer need. Counted only if there are too many removals.
                  doubtful:
                    type: integer
                    format: int64
                    description: Files that have left a table at the source and stay at the target, because they are too many and may still be needed.
                  foreignInTables:
                    type: integer
                    format: int64
                    description: Files inside tables and marked directories that the source lacks and Fluvial did not write.
                  removedForeign:
                    type: integer
                    format: int64
                    description: Such files that are removed.
                  stoppedTables:
                    type: integer
                    format: int64
                    description: The tables to which nothing is written, because they have a commit that Fluvial did not write.
                description: What the last pass did, or what a dry run found to do.
                x-kubernetes-preserve-unknown-fields: true
              follow:
                type: object
                properties:
                  syncedTime:
                    type: string
                    format: date-time
                    description: 'When the last complete pass began: the mirror has every change from before.'
                  lagSeconds:
                    type: integer
                    format: int64
                    description: The seconds since then, or since the operation was created, to within 10 s or a tenth. Watches and polls bound it.
                  passes:
                    type: integer
                    format: int64
                    description: The passes that have ended, and how many of the last ones have failed.
                  failures:
                    type: integer
                    format: int64
                    maximum: 4294967295
                  seen:
                    type: string
                    description: Identifies the edits and rescans that the last pass covers.
                  seenChanges:
                    type: integer
                    format: int64
                    description: The dataset's `listedChanges` when that pass became due, and when the last complete one began.
                  copiedChanges:
                    type: integer
                    format: int64
                  fullPassTime:
                    type: string
                    format: date-time
                    description: Until then, a pass lists only what notifications have named.
                  removals:
                    type: array
                    items:
                      description: The files that a follower has recently removed from one mirror, less those that it has added since.
                      type: object
                      properties:
                        storage:
                          type: string
                        hours:
                          description: By the hour, oldest first.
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
                          description: The limit has stopped the follower, so they count however old they become.
                          type: boolean
                      x-kubernetes-preserve-unknown-fields: true
                    description: For each target that has recently lost files.
                  watch:
                    type: string
                    description: Whether the folders among the sources are watched, or why not.
                  watchCursor:
                    type: string
                    description: How far the reports of that watch have been read.
                  changedPrefixes:
                    type: array
                    items:
                      type: string
                    description: What it has reported for the next pass.
                  passPrefixes:
                    type: array
                    items:
                      type: string
                    description: What it has reported for the pass that is due or running.
                  restedTime:
                    type: string
                    format: date-time
                    description: Until then, its reports cause no full pass.
                  quietTime:
                    type: string
                    format: date-time
                    description: Full passes have found nothing since then.
                  wasNotified:
                    type: boolean
                    description: Reported changes were copied since the last full pass.
                  polls:
                    type: object
                    properties:
                      afterPass:
                        type: integer
                        format: int64
                        description: The pass after which they began, how long it took, and how long nothing had changed by then.
                      passSeconds:
                        type: integer
                        format: int64
                      quietSeconds:
                        type: integer
                        format: int64
                      fingerprint:
                        type: string
                        description: Their hash when the last pass became due.
                      replacePasses:
                        type: boolean
                        description: A full pass has found the ends equal, and the hash is still the same.
                    description: The listings that agents make by themselves for a quiet follower. They report only when their hash changes.
                    x-kubernetes-preserve-unknown-fields: true
                  lagBoundSeconds:
                    type: integer
                    format: int64
                    description: The lag for as long as a watch or polls report no change.
                  lagTime:
                    type: string
                    format: date-time
                    description: What the lag counts from since they have ceased to, if that is after `syncedTime`.
                description: How far behind its source a followed mirror is.
                x-kubernetes-preserve-unknown-fields: true
              targets:
                type: array
                items:
                  description: One of several targets.
                  type: object
                  properties:
                    storage:
                      type: string
                    operation:
                      description: The DataMigrate that copies to it, once that has been created.
                      type: string
                    after:
                      description: The target whose copy it waits for and reads, because that costs less.
                      type: string
                    phase:
                      description: The phase of an operation.
                      type: string
                    reason:
                      type: string
                    message:
                      type: string
                    maxCost:
                      description: Its share of `spec.maxCost`.
                      type: number
                      format: double
                    plan:
                      description: The chosen route and the reasons for it.
                      type: object
                      properties:
                        route:
                          description: |-
                            `pull` (the target's agent reads the source), `server-side` (source and target are one
                            store with the same keys, which copies by itself), `push` (the source's agent writes the target), `local`, or `relay`
                            (the target's agent reads through the source's). With several targets it is `fan-out`, and this is the sum of their plans.
                          type: string
                        executor:
                          description: The cluster whose agent moves the bytes.
                          type: string
                        through:
                          description: 'With `relay`: the cluster through whose agent they are read.'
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
                        cost:
                          description: The estimated cost of the legs and the requests; absent if it is unknown.
                          type: number
                          format: double
                        unpriced:
                          description: What has to be declared for the cost to be known.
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
                                description: Which part of the way a leg is.
                                type: string
                              from:
                                description: A place. Whatever is not known of it is empty.
                                type: object
                                properties:
                                  cluster:
                                    type: string
                                  cloud:
                                    type: string
                                  region:
                                    type: string
                                  assumed:
                                    description: Nothing says where the store is. The cluster that lists it stands in for caps and windows, but not for prices.
                                    type: boolean
                                x-kubernetes-preserve-unknown-fields: true
                              to:
                                description: A place. Whatever is not known of it is empty.
                                type: object
                                properties:
                                  cluster:
                                    type: string
                                  cloud:
                                    type: string
                                  region:
                                    type: string
                                  assumed:
                                    description: Nothing says where the store is. The cluster that lists it stands in for caps and windows, but not for prices.
                                    type: boolean
                                x-kubernetes-preserve-unknown-fields: true
                              bytes:
                                type: integer
                                format: int64
                              link:
                                description: The Link whose price applies.
                                type: string
                              pricePerGB:
                                description: Absent if it is unknown, as is the cost.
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
                                description: Copies and listings included.
                                type: integer
                                format: int64
                              cost:
                                description: Absent if no Storage has prices for them.
                                type: number
                                format: double
                            x-kubernetes-preserve-unknown-fields: true
                        idleMonth:
                          description: What a follower asks of the stores in 30 days without a change.
                          type: object
                          properties:
                            listings:
                              description: How often each end is listed.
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
                                    description: Copies and listings included.
                                    type: integer
                                    format: int64
                                  cost:
                                    description: Absent if no Storage has prices for them.
                                    type: number
                                    format: double
                                x-kubernetes-preserve-unknown-fields: true
                            queueRequests:
                              description: To the SQS queues of the sources.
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
                              description: Of restoring them; absent if it is unknown. With `restoreArchived` it is part of the plan's cost.
                              type: number
                              format: double
                          x-kubernetes-preserve-unknown-fields: true
                        staysBehind:
                          description: 'In a dry run from a whole bucket: what it has that is not copied.'
                          type: array
                          items:
                            type: string
                        serverSide:
                          description: 'For a sync: how many bytes the store copies by itself and how many go through the agent, or that `serverSide` would apply.'
                          type: string
                        reasons:
                          description: Why this route, and why not the others.
                          type: array
                          items:
                            type: string
                      x-kubernetes-preserve-unknown-fields: true
                    changes:
                      description: 'How a copy differs from its source, in files and links: what a pass would do, or has done.'
                      type: object
                      properties:
                        added:
                          type: integer
                          format: int64
                        changed:
                          type: integer
                          format: int64
                        renamed:
                          description: Moved inside the target, without a transfer.
                          type: integer
                          format: int64
                        removed:
                          type: integer
                          format: int64
                        compared:
                          description: 'In a plan: at the target with the right size, and yet to be compared. In a result: found equal, and not written.'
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
                          description: How many of those bytes the store copies by itself, with `serverSide`.
                          type: integer
                          format: int64
                        comparedBytes:
                          description: 'In a plan: the bytes that comparing reads from the source at most.'
                          type: integer
                          format: int64
                        previousFiles:
                          description: The files of the dataset that the target had before.
                          type: integer
                          format: int64
                        heldBack:
                          description: Files that have left the source and stay at the target, because others could not be copied.
                          type: integer
                          format: int64
                        replacedForeign:
                          description: Of the changed files, those that replace one that Fluvial did not write.
                          type: integer
                          format: int64
                        takenOver:
                          description: Of the compared files, those that Fluvial did not write. In a plan they may yet turn out to differ.
                          type: integer
                          format: int64
                        vacuumed:
                          description: Of the removed files, those that the commits of their tables no longer need. Counted only if there are too many removals.
                          type: integer
                          format: int64
                        doubtful:
                          description: Files that have left a table at the source and stay at the target, because they are too many and may still be needed.
                          type: integer
                          format: int64
                        foreignInTables:
                          description: Files inside tables and marked directories that the source lacks and Fluvial did not write.
                          type: integer
                          format: int64
                        removedForeign:
                          description: Such files that are removed.
                          type: integer
                          format: int64
                        stoppedTables:
                          description: The tables to which nothing is written, because they have a commit that Fluvial did not write.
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
                          description: How many machines carry out a running copy, if there are several.
                          type: integer
                          format: int64
                          maximum: 4294967295
                      x-kubernetes-preserve-unknown-fields: true
                    root:
                      description: The manifest root of its copy.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: 'With `to.storages`: each of them.'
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
                      description: The files that were written again.
                      type: integer
                      format: int64
                    repairedFrom:
                      description: The sources that a repair was tried from.
                      type: array
                      items:
                        type: string
                    message:
                      description: Why it could not be checked, or repaired.
                      type: string
                    report:
                      description: The counts of a report, and where its rows are.
                      type: object
                      properties:
                        failed:
                          description: Files that could not be read or written, or are damaged.
                          type: integer
                          format: int64
                        leftOut:
                          description: Entries that a dataset cannot hold, or that vanished.
                          type: integer
                          format: int64
                        reasons:
                          description: The number of rows for each reason.
                          type: object
                          additionalProperties:
                            type: integer
                            format: int64
                        examples:
                          description: The first few files that failed; if none did, the first that were left out.
                          type: array
                          items:
                            type: string
                        rowsRoot:
                          description: The blocks that hold all rows.
                          type: string
                      x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-preserve-unknown-fields: true
                description: The copies that were checked.
              excluded:
                type: array
                items:
                  type: string
                description: 'After a cutover: the paths in the mirror that it has left out of the dataset.'
              tables:
                type: array
                items:
                  description: A table that names its files by absolute paths.
                  type: object
                  properties:
                    path:
                      description: Its directory in the dataset; `.` is the top.
                      type: string
                    metadata:
                      description: The URI of the metadata file to register, once that is written.
                      type: string
                    from:
                      description: The name of the metadata file that it is made from, which should be the one in the table's catalog.
                      type: string
                    problem:
                      description: Why it cannot be relocated.
                      type: string
                  x-kubernetes-preserve-unknown-fields: true
                description: A cutover's first 100 tables, those with a problem first; with `relocateTables` its report has all.
              warnings:
                type: array
                items:
                  type: string
                description: What programs that read the copy would notice after a cutover. These appear before the switch, and in a dry run.
              passes:
                type: object
                properties:
                  ended:
                    type: integer
                    format: int64
                    maximum: 4294967295
                    description: The passes that have ended, estimates and checks included.
                  estimated:
                    type: boolean
                    description: Whether `status.changes` is an estimate for the next pass.
                  traffic:
                    type: object
                    properties:
                      read:
                        type: array
                        items:
                          description: Contents of files, and the requests that carry them.
                          type: object
                          properties:
                            bytes:
                              type: integer
                              format: int64
                            requests:
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        description: From each source to the agent.
                      written:
                        type: object
                        properties:
                          bytes:
                            type: integer
                            format: int64
                          requests:
                            type: integer
                            format: int64
                        description: From the agent to the target.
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
                        description: From the target to the agent, to compare files that are there already.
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
                        description: From the source to the target, by their store.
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
                        description: 'Inside the target''s Storage: renamed, or taken from the previous copy.'
                        x-kubernetes-preserve-unknown-fields: true
                      archived:
                        type: array
                        items:
                          description: Contents of files, and the requests that carry them.
                          type: object
                          properties:
                            bytes:
                              type: integer
                              format: int64
                            requests:
                              type: integer
                              format: int64
                          x-kubernetes-preserve-unknown-fields: true
                        description: 'At each source: the archived objects that the target lacks, with one request for each. Empty if there are none.'
                      retrieved:
                        type: array
                        items:
                          type: integer
                          format: int64
                        description: 'At each source: how many of the bytes that are read may have a retrieval fee. Empty if there are none.'
                    description: What that pass would move.
                    x-kubernetes-preserve-unknown-fields: true
                  roundTime:
                    type: string
                    format: date-time
                    description: When the current round over several targets began.
                  sourceProblem:
                    type: string
                    description: Why the sources could not be listed, so that the next pass reads a copy.
                  unreadable:
                    type: array
                    items:
                      type: string
                    description: The places that a pass has given up reading. The next reads another, if there is one.
                  nextTime:
                    type: string
                    format: date-time
                  tookOver:
                    type: boolean
                    description: '`takeOver` has been used, so it does not hold for later passes.'
                  deadline:
                    type: string
                    format: date-time
                    description: When a cutover gives up.
                  result:
                    type: string
                    description: The result of a cutover that has switched, and waits for the scan of its new source.
                  remark:
                    type: string
                    description: What the result of an undo says of the place and the version that it has left.
                  relocated:
                    type: boolean
                    description: It has relocated its tables since.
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
      jsonPath: .spec.to.storage.name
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
