# Migrates texts from two sources to another cluster's store, prefetches them, trains a small model, then copies the
# model back and backs it up. Run it with `fluvial apply -f` and follow it with `fluvial flow get training`. Fill in
# your own endpoints, keys and password; the clusters are named onprem and lab.
apiVersion: v1
kind: Secret
metadata:
  name: stores
stringData:
  access_key_id: ACCESS_KEY
  secret_access_key: SECRET_KEY
  password: correct horse
---
# The input: a bucket and an HDFS directory, as one tree.
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata:
  name: corpus
spec:
  mounts:
    - mountPoint: s3://corpus/books
      name: books
      path: /books
      options: { endpoint: "https://s3.example.org", region: us-east-1 }
      encryptOptions:
        - { name: access_key_id, valueFrom: { secretKeyRef: { name: stores, key: access_key_id } } }
        - { name: secret_access_key, valueFrom: { secretKeyRef: { name: stores, key: secret_access_key } } }
    - mountPoint: webhdfs://namenode.example.org:9870/letters
      name: letters
      path: /letters
      options: { user_name: hdfs }
---
# The output, which a process may write to.
apiVersion: data.fluid.io/v1alpha1
kind: Dataset
metadata:
  name: models
spec:
  accessModes: [ReadWriteMany]
  mounts:
    - mountPoint: s3://lab/models
      name: models
      path: /
      options: { endpoint: "https://s3.example.org", region: us-east-1 }
      encryptOptions:
        - { name: access_key_id, valueFrom: { secretKeyRef: { name: stores, key: access_key_id } } }
        - { name: secret_access_key, valueFrom: { secretKeyRef: { name: stores, key: secret_access_key } } }
---
apiVersion: fluvial.io/v1alpha1
kind: Storage
metadata:
  name: lab
spec:
  uri: s3://lab/homes
  cluster: lab
  options: { endpoint: "https://s3.example.org", region: us-east-1 }
  encryptOptions:
    - { name: access_key_id, valueFrom: { secretKeyRef: { namespace: default, name: stores, key: access_key_id } } }
    - { name: secret_access_key, valueFrom: { secretKeyRef: { namespace: default, name: stores, key: secret_access_key } } }
---
apiVersion: fluvial.io/v1alpha1
kind: Storage
metadata:
  name: archive
spec:
  uri: s3://corpus/homes
  cluster: onprem
  options: { endpoint: "https://s3.example.org", region: us-east-1 }
  encryptOptions:
    - { name: access_key_id, valueFrom: { secretKeyRef: { namespace: default, name: stores, key: access_key_id } } }
    - { name: secret_access_key, valueFrom: { secretKeyRef: { namespace: default, name: stores, key: secret_access_key } } }
---
apiVersion: fluvial.io/v1alpha1
kind: BackupRepository
metadata:
  name: safe
spec:
  uri: s3://corpus/backups
  cluster: onprem
  create: true
  passwordSecretRef: { namespace: default, name: stores, key: password }
  options: { endpoint: "https://s3.example.org", region: us-east-1 }
  encryptOptions:
    - { name: access_key_id, valueFrom: { secretKeyRef: { namespace: default, name: stores, key: access_key_id } } }
    - { name: secret_access_key, valueFrom: { secretKeyRef: { namespace: default, name: stores, key: secret_access_key } } }
---
# Caches the texts in the lab. On Kubernetes, pods use both datasets through claims of the same names.
apiVersion: fluvial.io/v1alpha1
kind: Placement
metadata:
  name: corpus
spec:
  datasets: { names: [corpus, models] }
  clusters: { names: [lab] }
---
apiVersion: fluvial.io/v1alpha1
kind: DataFlow
metadata:
  name: training
spec:
  parameters:
    least: "2" # how often a pair of words must occur
  steps:
    - name: bring
      kind: DataMigrate
      spec:
        from: { dataset: { name: corpus, namespace: default } }
        to: { storage: { name: lab } }
    - name: load
      kind: DataLoad
      dependsOn: [bring]
      spec: { dataset: { name: corpus, namespace: default }, cluster: lab }
    - name: train
      kind: DataProcess
      dependsOn: [load]
      retries: 1
      timeoutSeconds: 3600
      spec:
        cluster: lab
        dataset: { name: corpus, mountPath: /data/corpus }
        processor:
          script:
            image: python:3 # for a Kubernetes cluster; a machine uses its own
            command: [python3]
            env: [{ name: LEAST, value: "${parameters.least}" }]
            volumes: [{ name: models, persistentVolumeClaim: { claimName: models } }]
            volumeMounts: [{ name: models, mountPath: /data/models }]
            source: |
              import collections, json, os, pathlib
              pairs = collections.Counter()
              for file in sorted(pathlib.Path("/data/corpus").rglob("*")):
                  if file.is_file():
                      words = file.read_text(errors="replace").lower().split()
                      pairs.update(zip(words, words[1:]))
                      print(file, len(words), "words", flush=True)
              model = collections.defaultdict(dict)
              for (word, after), count in sorted(pairs.items()):
                  if count >= int(os.environ["LEAST"]):
                      model[word][after] = count
              pathlib.Path("/data/models/pairs.json").write_text(json.dumps(model))
              pathlib.Path(os.environ["FLUVIAL_RESULT"]).write_text(str(len(model)))
    # A model that has learned nothing is not kept.
    - name: back
      kind: DataMigrate
      dependsOn: [train]
      conditions: [{ value: "${steps.train.result}", operator: NotIn, values: ["0"] }]
      spec:
        from: { dataset: { name: models, namespace: default } }
        to: { storage: { name: archive } }
    - name: backup
      kind: DataBackup
      dependsOn: [back]
      spec: { dataset: models, repository: safe }
