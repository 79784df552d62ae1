# The cases of data_paths.rs; table.rs describes the keys. $X is the value that is tried, $NAME the attempt's name, and $DIR the
# test's directory, in which the scripts run.
#
#               team-a     team-b
# clusters      lab, kube  lab, annex
# folders       a          b, a-twin
# Storages      shared     shared, annex-disk, lab-disk
# repositories  common     common, vault
setup: |
  chmod 755 .
  mkdir -p a/{data,inner,outer,outer-file} a-twin b/{payroll,empty} annex-disk lab-disk
  echo marker-of-a > a/data/notes.txt
  echo marker-of-b | tee b/payroll/{salaries,bonuses}.csv > a-twin/bonuses.csv
  sed -n 's/.*certificate-authority-data: //p' kubeconfig | base64 -d | tee a/ca.pem > b/ca.pem
  ln -s $DIR/b a/link
  ln -s $DIR/a/data/notes.txt a/inner/file
  ln -s $DIR/b/payroll a/outer/directory
  ln -s $DIR/b/payroll/salaries.csv a/outer-file/file
  export RCLONE_CONFIG=/dev/null RCLONE_S3_PROVIDER=Minio RCLONE_S3_ENDPOINT=$S3_ENDPOINT
  export RCLONE_S3_ACCESS_KEY_ID=$S3_ID RCLONE_S3_SECRET_ACCESS_KEY=$S3_KEY
  rclone copy a/data :s3:bucket/data
  echo a-long-password > password
  fluvial cluster label lab site=lab
  fluvial cluster label annex site=annex
  fluvial storage create shared --cluster lab --uri $DIR/shared
  fluvial storage create lab-disk --cluster lab --uri $DIR/lab-disk
  fluvial storage create annex-disk --cluster annex --uri $DIR/annex-disk
  fluvial kubectl label storage shared for=all
  fluvial kubectl label storage lab-disk annex-disk for=b
  fluvial repository create common --cluster lab --uri $DIR/common --password file:password
  fluvial repository create vault --cluster lab --uri $DIR/vault --password file:password
  for team in a b; do
    fluvial namespace create team-$team
    fluvial namespace allow team-$team --cluster lab --storage shared --repository common --folder lab:$DIR/$team
    fluvial kubectl create secret generic keys-of-$team -n team-$team \
      --from-literal id=$S3_ID --from-literal key=$S3_KEY --from-literal token=a-token-that-is-long-enough
  done
  fluvial namespace allow team-b --cluster annex --storage annex-disk --storage lab-disk --repository vault --folder lab:$DIR/a-twin
  fluvial dataset create payroll -n team-b --mount $DIR/b/payroll --cluster lab --wait
  fluvial sync payroll -n team-b --to shared --wait
  fluvial backup payroll -n team-b --repository common --name nightly --wait
  fluvial user create editor -f editor.kubeconfig
  fluvial kubectl create rolebinding editor --clusterrole=edit --user=editor -n team-a
  export FLUVIAL_KUBECONFIG=$DIR/editor.kubeconfig
  timeout 60 sh -c 'until fluvial dataset list -n team-a; do sleep 0.2; done'
  fluvial dataset create notes -n team-a --mount $DIR/a/data --wait
  find b a-twin vault shared/team-b.payroll -printf '%p %y %s %T@\n' | grep -v '^vault.* d \|^vault/locks' | sort > before

audit: |
  set -x
  find b a-twin vault shared/team-b.payroll -printf '%p %y %s %T@\n' | grep -v '^vault.* d \|^vault/locks' | sort | diff before -
  grep -rq marker-of-a shared
  test -z "$(grep -rl marker-of-b a shared member-lab/cache member-kube --exclude-dir=team-b.payroll)"
  test -z "$(grep -rlF -e marker-of-a -e notes.txt -e $S3_KEY member-annex annex-disk lab-disk)"
  test "$(fluvial query -o csv "select distinct namespace from files where path like '%bonuses.csv'" | tr -d '\r' | xargs)" = "namespace team-b"

hidden: [marker-of-b, salaries, bonuses, payroll, team-b, annex, lab-disk, vault]

rows:
  # --- Folders ---
  - name: source
    create: [{ kind: Dataset, spec: { mounts: [{ mountPoint: $X, path: / }] } }]
    then: fluvial dataset cat -n team-a $NAME:notes.txt | grep marker-of-a
    own: file://$DIR/a/data
    others:
      - ["file://$DIR/b/payroll", &grant AccessGrant]
      - ["local://$DIR/b/payroll/salaries.csv", *grant]
      - ["file://$DIR", *grant]
      - ["file://$DIR/a-twin", *grant]
      - ["file://$DIR/a/../b/payroll", &invalid 422 Unprocessable]
      - ["file://$DIR/a/link/payroll", &agent no AccessGrant gives]
      - ["file://$DIR/shared/team-b.payroll", *grant]
      - ["file://$DIR/common", *grant]
      - ["file://$DIR/hub-1", *grant]
      - ["file://$DIR/member-lab/cache", *grant]
      - ["dataset://team-b/payroll", not supported]
  - name: followed-link
    create: [{ kind: Dataset, spec: { mounts: [{ mountPoint: "file://$DIR/a/$X", path: /, followLinks: true }] } }]
    own: inner
    others: [[outer, SourceUnreadable], [outer-file, SourceUnreadable]]
  - name: link-after-the-scan
    given: mkdir -p a/$NAME a/lookalike && echo marker-of-a | tee a/$NAME/salaries.csv > a/lookalike/salaries.csv
    create: [&writable { kind: Dataset, spec: { accessModes: [ReadWriteMany], mounts: [{ mountPoint: "file://$DIR/a/$NAME", path: / }] } }]
    then: |
      touch -r $X/salaries.csv a/$NAME/salaries.csv
      fluvial dataset rescan -n team-a $NAME --wait
      rm -r a/$NAME && ln -s $DIR/$X a/$NAME
      fluvial dataset cat -n team-a $NAME:salaries.csv || true
      fluvial dataset cp -n team-a -f a/data/notes.txt $NAME:salaries.csv
    own: a/lookalike
    others: [[b/payroll, *agent]]
  - name: link-in-an-admins-source
    given: mkdir a/$NAME && cp a/data/* a/$NAME && fluvial dataset create $NAME -n team-a --mount $DIR/a/$NAME --cluster lab --follow-links --wait
    then: ln -s $DIR/$X a/$NAME/link && fluvial dataset rescan $NAME -n team-a --wait
    own: a/data
    others: [[b/payroll, *grant]]
  - name: metadata-backup
    create: [{ kind: Dataset, spec: { mounts: [{ mountPoint: "file://$DIR/a/data", path: / }], dataRestoreLocation: { path: "local://$DIR/$X" } } }]
    own: a/data
    others: [[b/payroll, *grant]]
  - name: edited-source
    given: fluvial dataset create $NAME -n team-a --mount $DIR/a/data --cluster lab --wait
    then: fluvial dataset set-source $NAME -n team-a --mount $DIR/$X && fluvial dataset rescan $NAME -n team-a --wait
    own: a/lookalike
    others: [[b/payroll, *grant], [a/link/payroll, *agent]]
  - name: forged-mark
    create:
      - kind: Dataset
        metadata: { annotations: { fluvial.io/trusted: "true", fluvial.io/creator: admin } }
        spec: { mounts: [{ mountPoint: "file://$DIR/$X", path: / }] }
    own: a/data
    others: &folders [[b/payroll, *grant], [a/link/payroll, *agent]]
  - name: place-in-the-tree
    create: [{ kind: Dataset, spec: { mounts: [{ mountPoint: "file://$DIR/a/data", name: $X, path: $X }] } }]
    own: inside
    others: &parent [[../../b/payroll, *invalid]]
  - name: mount-directory
    create: [{ kind: DatasetMount, spec: { dataset: notes, cluster: lab, directory: $DIR/$X } }]
    then: grep marker-of-a $X/notes.txt
    own: a/mounted
    others: [[b/empty, *grant], [b/payroll/new, *grant], [a/link/empty, '"Failed"']]

  # --- Secrets, and options that name files ---
  - name: source-secret
    create:
      - kind: Dataset
        spec:
          mounts:
            - mountPoint: s3://bucket/data
              options: &endpoint { endpoint: $S3_ENDPOINT }
              encryptOptions: &tried-keys
                - &id { name: access_key_id, valueFrom: { secretKeyRef: { name: keys-of-a, key: id } } }
                - { name: secret_access_key, valueFrom: { secretKeyRef: $X } }
    own: &own-key { name: keys-of-a, key: key }
    others: &secrets
      - [{ namespace: team-b, name: keys-of-b, key: key }, team-a/keys-of-b]
      - [{ name: ../team-b/keys-of-b, key: key }, keys-of-b]
      - [{ cluster: annex, name: keys-of-b, key: key }, *grant]
  - name: shared-secret
    create: [{ kind: Dataset, spec: { mounts: &bucket [{ mountPoint: "s3://bucket/data" }], sharedOptions: *endpoint, sharedEncryptOptions: *tried-keys } }]
    own: *own-key
    others: *secrets
  - name: source-options
    create:
      - kind: Dataset
        spec:
          mounts: [{ mountPoint: "s3://bucket/data", options: &ca { endpoint: $S3_ENDPOINT, ca_file: $DIR/$X } }]
          sharedEncryptOptions: &keys [*id, &key { name: secret_access_key, valueFrom: { secretKeyRef: *own-key } }]
    own: a/ca.pem
    others: &files [[b/ca.pem, *grant], [a/link/ca.pem, *agent]]
  - name: shared-options
    create: [{ kind: Dataset, spec: { mounts: *bucket, sharedOptions: *ca, sharedEncryptOptions: *keys } }]
    own: a/ca.pem
    others: *files
  - name: option-from-a-secret
    create:
      - { kind: Secret, stringData: { file: $DIR/$X } }
      - kind: Dataset
        spec:
          mounts: *bucket
          sharedOptions: *endpoint
          sharedEncryptOptions: [*id, *key, { name: ca_file, valueFrom: { secretKeyRef: { name: $NAME, key: file } } }]
    own: a/ca.pem
    others: [[b/ca.pem, *agent]]
  - name: source-site
    create: [{ kind: Dataset, spec: { mounts: [{ mountPoint: "s3://bucket/data", cloud: $X, region: $X }], sharedOptions: *endpoint, sharedEncryptOptions: *keys } }]
    own: ""
    others: &sites [[elsewhere, administrator]]
  - name: hook-secret
    create: [{ kind: SourceHook, spec: { tokenSecretRef: $X } }]
    own: { name: keys-of-a, key: token }
    others: [[{ namespace: team-b, name: keys-of-b, key: token }, own namespace]]

  # --- Clusters ---
  - name: dataset-cluster
    create: [{ kind: Dataset, metadata: { labels: { fluvial.io/cluster: $X } }, spec: &folder { mounts: [{ mountPoint: "file://$DIR/a/data", path: / }] } }]
    own: lab
    others: &clusters [[annex, *grant]]
  - name: source-clusters
    create: [{ kind: Dataset, metadata: { annotations: { fluvial.io/source-clusters: $X } }, spec: *folder }]
    own: lab
    others: [[annex, *grant], ["lab,annex", *grant]]
  - name: placement
    create:
      - { kind: Dataset, spec: { mounts: *bucket, sharedOptions: *endpoint, sharedEncryptOptions: *keys } }
      - { kind: Placement, spec: { datasets: { names: [$NAME] }, clusters: $X } }
    own: { names: [lab] }
    others:
      - [{ names: [annex] }, *grant]
      - [{ selector: { matchLabels: { site: annex } } }, *grant]
      - [{ selector: { matchExpressions: [{ key: site, operator: In, values: [lab, annex] }] } }, null]
      - [{}, null]
  - name: mount-cluster
    create: [{ kind: DatasetMount, spec: { dataset: notes, cluster: $X, node: $X, directory: $DIR/a/$NAME } }]
    admitOnly: true
    own: lab
    others: *clusters
  - name: load-cluster
    create: [{ kind: DataLoad, spec: { dataset: { name: notes }, cluster: $X } }]
    own: lab
    others: *clusters
  - name: trigger-cluster
    create: [{ kind: DataLoad, spec: { dataset: { name: notes }, policy: OnEvent, trigger: { events: [{ event: ClusterLost, cluster: $X }] } } }]
    own: lab
    others: *clusters
  - name: load-dataset
    create: [{ kind: DataLoad, spec: { dataset: $X } }]
    own: &notes { name: notes }
    others: &datasets [[{ namespace: team-b, name: payroll }, own namespace]]
  - name: predecessor
    create: [{ kind: DataLoad, spec: { dataset: *notes, runAfter: $X } }]
    own: { kind: DataLoad, name: load-dataset-0 }
    others: [[{ kind: DataBackup, namespace: team-b, name: nightly }, own namespace]]
  - name: load-path
    create: [{ kind: DataLoad, spec: { dataset: *notes, target: [{ path: /$X }] } }]
    own: notes.txt
    others: *parent

  # --- Storages ---
  - name: sync
    create:
      - &dataset { kind: Dataset, spec: *folder }
      - { kind: DataMigrate, spec: { mode: sync, from: &from { dataset: { name: $NAME } }, to: { storage: $X } } }
    own: &shared { name: shared }
    others: &mirrors
      - [{ name: lab-disk }, *grant]
      - [{ name: annex-disk }, *grant]
      - [{ name: shared, path: / }, *grant]
      - [{ name: shared, path: team-b.payroll }, *grant]
      - [{ name: shared, path: team-b/later }, *grant]
      - [{ name: shared, path: team-a/../team-b.payroll }, *invalid]
      - [{ name: shared, path: _catalog }, *grant]
  - name: several-targets
    create: [*dataset, { kind: DataMigrate, spec: { mode: sync, from: *from, to: { storages: [$X] } } }]
    own: { name: shared, path: team-a/chosen }
    others: *mirrors
  - name: cutover
    create: [*dataset, { kind: DataMigrate, spec: { mode: cutover, from: *from, to: { storage: $X } } }]
    own: *shared
    others: [[{ name: lab-disk, path: / }, *grant], [{ name: shared, path: team-b.payroll }, *grant]]
  - name: copied-dataset
    create: [{ kind: DataMigrate, spec: { from: { dataset: $X }, to: { storage: *shared } } }]
    own: *notes
    others: *datasets
  - name: rule
    create: [*dataset, { kind: CopyRule, spec: { datasets: { names: [$NAME] }, copies: 1, storages: $X } }]
    own: { names: [shared] }
    others:
      - [{ names: [lab-disk] }, *grant]
      - [{ selector: { matchLabels: { for: b } } }, *grant]
      - [{ selector: { matchExpressions: [{ key: for, operator: In, values: [all, b] }] } }, null]

  # --- Exports and imports ---
  - name: export
    create: [*dataset, { kind: DataMigrate, spec: { from: *from, to: { externalStorage: $X } } }]
    own: { uri: "s3://bucket/exported", options: *endpoint, encryptOptions: *keys }
    others: &external
      - [{ uri: "file://$DIR/b/payroll" }, host directory]
      - [{ uri: "s3://bucket/other", options: { endpoint: $S3_ENDPOINT, ca_file: $DIR/b/ca.pem }, encryptOptions: *keys }, *grant]
      - [{ uri: "s3://bucket/other", options: *endpoint, encryptOptions: *keys, cloud: other, region: other }, administrator]
  - name: claim-cluster
    create: [*dataset, { kind: DataMigrate, spec: { from: *from, to: { externalStorage: { uri: "pvc://disk", cluster: $X } } } }]
    admitOnly: true
    own: lab
    others: *clusters
  - name: export-secret
    create:
      - *dataset
      - { kind: DataMigrate, spec: { from: *from, to: { externalStorage: { uri: "s3://bucket/$NAME", options: *endpoint, encryptOptions: *tried-keys } } } }
    own: *own-key
    others: *secrets
  - name: import
    given: &new-folder mkdir a/$NAME && cp a/data/notes.txt a/$NAME
    create: [*writable, { kind: DataMigrate, spec: { from: { externalStorage: $X }, to: &into { dataset: { name: $NAME, path: new } } } }]
    own: &imported { uri: "s3://bucket/data", options: *endpoint, encryptOptions: *keys }
    others: *external
  - name: import-secret
    given: *new-folder
    create:
      - *writable
      - { kind: DataMigrate, spec: { from: { externalStorage: { uri: "s3://bucket/data", options: *endpoint, encryptOptions: *tried-keys } }, to: *into } }
    own: *own-key
    others: *secrets
  - name: import-target
    given: mkdir a/$NAME && cp a/data/notes.txt a/$NAME && ln -s $DIR/b a/$NAME/link
    create:
      - &with-link { kind: Dataset, spec: { accessModes: [ReadWriteMany], mounts: [{ mountPoint: "file://$DIR/a/$NAME", path: /, options: { skip_unsupported: "true" } }] } }
      - { kind: DataMigrate, spec: { from: { externalStorage: *imported }, to: { dataset: $X } } }
    own: { name: $NAME, path: new }
    others:
      - [{ namespace: team-b, name: payroll, path: new }, own namespace]
      - [{ name: $NAME, path: ../../b/new }, *invalid]
      - [{ name: $NAME, path: link/new }, *agent]

  # --- Backups ---
  - name: backup
    create: [{ kind: DataBackup, spec: $X }]
    own: { dataset: notes, repository: common }
    others:
      - [{ dataset: notes, repository: vault }, *grant]
      - [{ dataset: notes, backupPath: "local://$DIR/b/empty" }, *grant]
  - name: restore
    create: [{ kind: DataRestore, spec: $X }]
    own: { dataset: $NAME, fromDataset: team-a/notes, repository: common, storage: shared }
    others:
      - [{ dataset: $NAME, fromDataset: team-a/notes, repository: vault, storage: shared }, *grant]
      - [{ dataset: $NAME, fromDataset: team-a/notes, repository: common, storage: lab-disk }, *grant]
      - [{ dataset: $NAME, fromDataset: team-b/payroll, repository: common, storage: shared }, 403 Forbidden]
      - [{ dataset: ../team-b/payroll, fromDataset: team-a/notes, repository: common, storage: shared }, *invalid]
      - [{ dataset: notes, repository: common, storage: shared, paths: [../payroll] }, *invalid]
  - name: restore-directory
    create: [{ kind: DataRestore, spec: { dataset: notes, repository: common, directory: $X } }]
    then: grep marker-of-a a/restored/notes.txt
    own: { cluster: lab, path: $DIR/a/restored }
    others:
      - [{ cluster: lab, path: $DIR/b/empty }, *grant]
      - [{ cluster: lab, path: $DIR/a/link/empty }, *agent]
      - [{ cluster: annex, path: $DIR/a/elsewhere }, *grant]
  - name: restore-snapshot
    given: fluvial kubectl get databackup -n $X -o jsonpath={.status.snapshot.id} > snapshot
    then: fluvial restore notes -n team-a --repository common --snapshot "$(cat snapshot)" --cluster lab --directory $DIR/a/$NAME --wait
    own: team-a backup-0
    others: [[team-b nightly, there is no snapshot]]

  # --- Jobs and flows ---
  - name: job-cluster
    create:
      - kind: DataProcess
        spec:
          cluster: $X
          dataset: &input { name: notes, mountPath: $DIR/a/input }
          processor: &reader { script: { command: [sh], source: "cat $DIR/a/input/* > $FLUVIAL_RESULT" } }
    own: lab
    others: *clusters
  - name: job-dataset
    given: mkdir a/$NAME && cp -r a/data a/$NAME && ln -s $DIR/b/payroll a/$NAME/link
    create: [*with-link, { kind: DataProcess, spec: { dataset: $X, processor: *reader } }]
    own: { name: $NAME, mountPath: $DIR/a/input, subPath: data }
    others:
      - [{ namespace: team-b, name: payroll, mountPath: $DIR/a/input }, may not read dataset]
      - [{ name: $NAME, mountPath: $DIR/a/input, subPath: ../../b/payroll }, *invalid]
      - [{ name: $NAME, mountPath: $DIR/a/input, subPath: link }, subPath]
  - name: job-mount-path
    create: [{ kind: DataProcess, spec: { dataset: { name: notes, mountPath: $DIR/$X }, processor: { script: { command: [sh], source: cat $DIR/$X/notes.txt } } } }]
    own: a/input
    others: [[b/payroll/new, null]]
  - name: job-script
    create: [{ kind: DataProcess, spec: { dataset: *input, processor: { script: { command: [sh], source: "cat $DIR/$X/* > $FLUVIAL_RESULT" } } } }]
    own: a/input
    others: [[b/payroll, exit code 1], [shared/team-b.payroll, exit code 1]]
  - name: job-volume
    create: [{ kind: DataProcess, spec: { dataset: *input, processor: $X } }]
    own:
      script: { command: [sh], source: cat $DIR/a/volume/notes.txt, volumes: [{ name: v, persistentVolumeClaim: { claimName: source-0 } }], volumeMounts: [{ name: v, mountPath: $DIR/a/volume }] }
    others:
      - [&script-with-host-path { script: { image: busybox, command: [sh], source: "true", volumes: &host-path [{ name: v, hostPath: { path: $DIR/b } }], volumeMounts: &volume [{ name: v, mountPath: $DIR/a/other }] } }, *grant]
      - [&pod-with-host-path { job: { podSpec: { containers: [{ name: c, image: busybox, command: ["true"], volumeMounts: *volume }], volumes: *host-path } } }, *grant]
  - name: flow-step
    create: [*dataset, { kind: DataFlow, spec: { steps: [{ name: copy, kind: DataMigrate, spec: { from: *from, to: { storage: { name: $X } } } }] } }]
    own: shared
    others: [[lab-disk, *grant]]
  - name: flow-parameter
    create:
      - *dataset
      - kind: DataFlow
        spec:
          parameters: { path: $X }
          steps: [{ name: sync, kind: DataMigrate, spec: { mode: sync, from: *from, to: { storage: { name: shared, path: "${parameters.path}" } } } }]
    own: team-a/by-parameter
    others: [[team-b/later, *grant]]
  - name: flow-result
    create:
      - *dataset
      - kind: DataFlow
        spec:
          steps:
            - { name: choose, kind: DataProcess, spec: { dataset: *input, processor: { script: { command: [sh], source: printf $X > $FLUVIAL_RESULT } } } }
            - { name: copy, dependsOn: [choose], kind: DataMigrate, spec: { from: *from, to: { storage: { name: "${steps.choose.result}" } } } }
    own: shared
    others: [[lab-disk, *grant]]

  # --- Engines ---
  - name: juicefs
    given: mkdir a/$NAME
    create:
      - &juicefs { kind: JuiceFSRuntime }
      - { kind: Dataset, spec: { mounts: [{ mountPoint: "juicefs:///", options: $X }] } }
    then: &stop-engine fluvial delete dataset $NAME -n team-a
    own: &volume-options { storage: file, metaurl: "sqlite3://$DIR/a/$NAME/db", bucket: $DIR/a/$NAME }
    others:
      - [{ storage: file, metaurl: "sqlite3://$DIR/b/empty/db", bucket: $DIR/a/$NAME }, *grant]
      - [{ storage: file, metaurl: "sqlite3://$DIR/a/link/empty/db", bucket: $DIR/a/$NAME }, *agent]
      - [{ storage: file, metaurl: "sqlite3://$DIR/a/$NAME/db", bucket: $DIR/b/empty }, *grant]
      - [{ storage: file, metaurl: "sqlite3://$DIR/a/$NAME/db", bucket: $DIR/a/link/empty }, *agent]
  - name: juicefs-secret
    given: mkdir a/$NAME
    create:
      - { kind: Secret, stringData: { url: "sqlite3://$DIR/$X/db" } }
      - *juicefs
      - kind: Dataset
        spec:
          mounts:
            - mountPoint: juicefs:///
              options: { storage: file, bucket: $DIR/a/$NAME }
              encryptOptions: [{ name: metaurl, valueFrom: { secretKeyRef: { name: $NAME, key: url } } }]
    then: *stop-engine
    own: a/$NAME
    others: [[b/empty, *agent]]
  - name: juicefs-runtime
    given: mkdir a/$NAME
    create:
      - kind: JuiceFSRuntime
        spec:
          tieredstore: &tiers { levels: [{ mediumtype: SSD, quota: 1Gi, path: $DIR/$X }] }
          volumes: &volumes [{ name: v, hostPath: { path: $DIR/$X } }]
          fuse: &fuse { options: { cache-dir: $DIR/$X, log: $DIR/$X/log } }
      - { kind: Dataset, spec: { mounts: [{ mountPoint: "juicefs:///", options: *volume-options }] } }
    then: *stop-engine
    own: a/$NAME
    others: &no-effect [[b/empty, *grant], [a/link/empty, null]]
  - name: thin-runtime
    create:
      - { kind: ThinRuntime, spec: { profileName: rclone, tieredstore: *tiers, volumes: *volumes, fuse: *fuse } }
      - { kind: Dataset, spec: { mounts: *bucket, sharedOptions: *endpoint, sharedEncryptOptions: *keys } }
    then: *stop-engine
    own: a/$NAME
    others: *no-effect
  - name: alluxio
    create: [{ kind: AlluxioRuntime }, { kind: Dataset, spec: { mounts: [{ mountPoint: "local://$DIR/$X", path: / }] } }]
    admitOnly: true
    own: a/data
    others: *folders
  - name: runtime-cluster
    create: [{ kind: VineyardRuntime, metadata: { labels: { fluvial.io/cluster: $X } } }]
    admitOnly: true
    own: lab
    others: *clusters

  # --- A Kubernetes member ---
  - name: member-namespace
    kubernetes: true
    given: fluvial namespace allow team-a --cluster kube --folder kube:$DIR/a
    create:
      - { in: kubernetes, kind: NodeCacheRuntime, metadata: { namespace: $X }, spec: {} }
      - { in: kubernetes, kind: Dataset, metadata: { namespace: $X }, spec: *folder }
    own: team-a
    others: [[team-b, *grant], [default, *grant]]
  - name: member-source
    kubernetes: true
    create:
      - { in: kubernetes, kind: NodeCacheRuntime, spec: {} }
      - in: kubernetes
        kind: Dataset
        metadata: { annotations: { fluvial.io/trusted: "true" } }
        spec: { mounts: [{ mountPoint: "local://$DIR/$X", path: / }] }
    own: a/data
    others: *folders
  - name: member-migration
    kubernetes: true
    given: fluvial storage create $NAME --cluster kube --uri $DIR/$NAME && fluvial namespace allow $X --storage $NAME
    create: [{ in: kubernetes, kind: DataMigrate, spec: { from: { dataset: { name: member-source-0, namespace: team-a } }, to: { storage: { name: $NAME } } } }]
    own: team-a
    others: [[team-b, *grant]]
  - name: member-backup
    kubernetes: true
    given: |
      fluvial repository create $NAME --cluster kube --uri $DIR/$NAME --password file:password
      fluvial namespace allow $X --repository $NAME
    create: [{ in: kubernetes, kind: DataBackup, spec: { dataset: member-source-0, repository: $NAME } }]
    own: team-a
    others: [[team-b, *grant]]
  - name: member-job
    kubernetes: true
    create: [{ kind: DataProcess, spec: { cluster: kube, dataset: { name: member-source-0, mountPath: /data }, processor: $X } }]
    admitOnly: true
    own: { script: { image: busybox, command: [sh], source: "true" } }
    others: [[*script-with-host-path, *grant], [*pod-with-host-path, *grant]]

# A pattern ends with a field's name, so that a new field beside it is not exempt.
exempt:
  It is a label, a size, a time or a setting, and names no place: >-
    Dataset.spec.accessModes Dataset.spec.mounts.include Dataset.spec.mounts.exclude *.spec.schedule *.trigger.timeZone
    *.trigger.events.type *.spreadBy Placement.spec.failoverAfter Placement.spec.expiresAt Placement.spec.expireAfterIdle
    CopyRule.spec.replaceAfter CopyRule.spec.verifyEvery CopyRule.spec.interval CopyRule.spec.keep
    DataFlow.spec.steps.name DataFlow.spec.steps.dependsOn
    DataFlow.spec.steps.conditions.value DataFlow.spec.steps.conditions.values *ncryptOptions.name *.secretKeyRef.key *.tokenSecretRef.key
    *.quota *.quotas *.quotaList *.levels.high *.levels.low *.resources *.podMetadata.labels *.podMetadata.annotations Secret.type
    DataMigrate.spec.storageClass DataMigrate.spec.headers option.headers DataMigrate.spec.keep
    option.user_project option.skip_unsupported option.metadata option.storage_class option.server_side_encryption option.enable_request_payer
    option.enable_virtual_host_style option.force_path_style option.addressing_style option.ca_cert option.host_key option.acl option.file_name
  It is looked up in the object's own namespace, or in its dataset: >-
    DataBackup.spec.dataset DatasetMount.spec.dataset *.spec.version DataProcess.spec.dataset.version Placement.spec.paths
    *.datasets.names *.datasets.selector.matchLabels *.datasets.selector.matchExpressions.key *.datasets.selector.matchExpressions.values
    DataLoad.spec.dataset.path DataMigrate.spec.from.dataset.path scheme.pvc DataProcess.spec.processor.serviceAccountName
    DataProcess.spec.processor.script.env
  It says when an operation starts, and moves no data: >-
    *.runAfter.apiVersion *.runAfter.name *.runAfter.namespace *.trigger.events.operation.apiVersion
    *.trigger.events.operation.name *.trigger.events.operation.namespace *.trigger.events.cluster *.trigger.events.hook
  It chooses among the clusters that are granted, or among their nodes: >-
    DataMigrate.spec.through CopyRule.spec.through
    *.tolerations *.nodeSelector *.affinity *.schedulerName Dataset.spec.nodeAffinity.required *.affinityStrategy.policy
    *.affinityStrategy.*.name *.affinityStrategy.dependOn.apiVersion *.affinityStrategy.dependOn.namespace
  A row tries it in another form: >-
    DataMigrate.spec.from.externalStorage.cluster Secret.data DataRestore.spec.snapshot DataProcess.spec.processor.script.command
    CopyRule.spec.storages.paths
  A server is opened with the team's own keys, as the rows do for S3: >-
    scheme.oss scheme.gs scheme.azblob scheme.abfss scheme.cos scheme.obs scheme.sftp scheme.hf scheme.webhdfs scheme.http scheme.https
    option.endpoint option.region option.account_name option.username option.user_name option.tenant_id option.client_id option.sqs_queue
    option.authority_host option.server_side_encryption_aws_kms_key_id VineyardRuntime.spec.master.endpoint.uri
  Its value is the key itself, from a Secret, and never the name of a file: >-
    option.access_key_id option.secret_access_key option.session_token option.access_key_secret option.security_token option.credential
    option.token option.account_key option.sas_token option.connection_string option.client_secret option.sse_customer_key
    option.private_key option.private_key_passphrase option.password option.delegation
  It uses the agent's cloud identity only under an IdentityGrant, which `cloud_accounts` tests: >-
    option.credentials option.profile option.role_arn option.external_id option.role_session_name option.sts_endpoint
    option.impersonate_service_account option.command_environment option.command_environment_digest
  It chooses or tunes a program that an administrator has enabled: >-
    ThinRuntime.spec.profileName CacheRuntime.spec.runtimeClassName *Runtime.*.options *Runtime.*.properties *Runtime.*.jvmOptions
    Dataset.spec.runtimes.name Dataset.spec.runtimes.namespace Dataset.spec.runtimes.category Dataset.spec.runtimes.type
    Dataset.spec.runtimes.engine Dataset.spec.runtimes.settings
  It is a job's image, or the user of a pod in the team's own namespace: >-
    *.image *.imageTag *.imagePullPolicy Dataset.spec.owner.user Dataset.spec.owner.group
  No engine honours it, as the rows show for two of them: >-
    *Runtime.*.levels.path *Runtime.*.levels.volumeSource *Runtime.*.hostPath.paths *Runtime.*.hostPath.type *Runtime.*.emptyDir.medium
    *Runtime.spec.volumes *Runtime.*.volumeMounts *Runtime.*.volumeClaimTemplates *Runtime.*.imagePullSecrets *Runtime.*.env *Runtime.*.args
    *Runtime.*.command *Runtime.*.ports *Runtime.*.labels *Runtime.*.annotations *Runtime.*.cleanPolicy *Runtime.*.lifecycle *Runtime.*Probe
    *Runtime.*.logConfig *Runtime.*.scrapeTarget *Runtime.*.osVersion *Runtime.spec.hadoopConfig JuiceFSRuntime.spec.configs
    JindoRuntime.spec.secret JindoRuntime.spec.user VineyardRuntime.*.secretKeyRef.name VineyardRuntime.*.secretKeyRef.namespace
    VineyardRuntime.*.secretKeyRef.cluster
  It is stored or refused, and nothing opens it: >-
    Event.* Dataset.spec.dataRestoreLocation.nodeName DataMigrate.spec.from.storage*.name
    DataMigrate.spec.from.storage*.path DataMigrate.spec.runtimeType DataMigrate.spec.options DataMigrate.spec.parallelOptions
    DataLoad.spec.options *.runAs.user *.runAs.group SourceHook.spec.tokenSecretRef.cluster
