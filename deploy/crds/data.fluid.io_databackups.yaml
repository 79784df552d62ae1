# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databackups.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: DataBackup
    listKind: DataBackupList
    plural: databackups
    singular: databackup
    categories:
    - fluid
    shortNames:
    - backup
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
              dataset:
                type: string
                description: A dataset of the same namespace.
              version:
                type: string
                description: |-
                  The number, tag or root of the version to back up. By default, the backup takes the sources' current contents,
                  or the version that the dataset is rolled back to.
              repository:
                type: string
                description: The name of the BackupRepository to write to.
              check:
                type: boolean
                description: Check the repository's structure after the backup.
              allowStale:
                type: boolean
                description: If the sources cannot be listed, back up a copy of their last known version instead of failing.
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
              backupPath:
                type: string
              runAs:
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
            description: |-
              What to back up, and to which repository. It has Fluid's fields, plus `repository`, `check`, `allowStale`, `dryRun`,
              `pause`, `cancel`, `priority`, `policy`, `schedule` and `trigger`.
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
                description: The number of the version that is backed up, if `spec.version` or a rollback selects one.
              reasons:
                type: array
                items:
                  type: string
                description: Why this agent was chosen, and why the others were not.
              snapshot:
                type: object
                properties:
                  id:
                    type: string
                  time:
                    type: string
                    format: date-time
                  dataset:
                    type: string
                    description: The snapshot's dataset as `NAMESPACE/NAME`; empty if another program wrote the snapshot.
                  root:
                    type: string
                    description: The manifest root of the dataset's version.
                  files:
                    type: integer
                    format: int64
                  bytes:
                    type: integer
                    format: int64
                  addedBytes:
                    type: integer
                    format: int64
                    description: The bytes that the snapshot added to the repository.
                  host:
                    type: string
                  paths:
                    type: array
                    items:
                      type: string
                description: The snapshot that was written.
                x-kubernetes-preserve-unknown-fields: true
              bytesRead:
                type: integer
                format: int64
                description: Bytes read from the source; the rest was already in the previous snapshot.
              forgotten:
                type: integer
                format: int64
                description: The number of snapshots that the retention removed after the backup.
              checkProblems:
                type: array
                items:
                  type: string
                description: Problems found by the check after the backup; absent if no check ran.
              infos:
                type: object
                properties:
                  BackupLocationPath:
                    type: string
                  BackupLocationNodeName:
                    type: string
                description: Where the backup is, as Fluid's clients read it.
                x-kubernetes-preserve-unknown-fields: true
            description: The observed state of the operation.
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
        description: A backup of one dataset.
    additionalPrinterColumns:
    - name: Dataset
      type: string
      jsonPath: .spec.dataset
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Path
      type: string
      jsonPath: .status.infos.BackupLocationPath
    - name: NodeName
      type: string
      jsonPath: .status.infos.BackupLocationNodeName
    - name: Duration
      type: string
      jsonPath: .status.duration
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Repository
      type: string
      jsonPath: .spec.repository
    - name: Problem
      type: string
      jsonPath: .status.problem.reason
    subresources:
      status: {}
