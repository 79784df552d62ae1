# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cacheruntimes.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: CacheRuntime
    listKind: CacheRuntimeList
    plural: cacheruntimes
    singular: cacheruntime
    categories:
    - fluid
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
              runtimeClassName:
                type: string
                description: The CacheRuntimeClass.
              master:
                type: object
                properties:
                  disabled:
                    type: boolean
                  runtimeVersion:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                  options:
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
                  env:
                    type: array
                    items:
                      type: object
                      properties:
                        name:
                          type: string
                        value:
                          type: string
                        valueFrom:
                          type: object
                          properties:
                            configMapKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                            fieldRef:
                              type: object
                              properties:
                                apiVersion:
                                  type: string
                                fieldPath:
                                  type: string
                              required:
                              - fieldPath
                            fileKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                optional:
                                  type: boolean
                                path:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - key
                              - path
                              - volumeName
                            resourceFieldRef:
                              type: object
                              properties:
                                containerName:
                                  type: string
                                divisor:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                resource:
                                  type: string
                              required:
                              - resource
                            secretKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                      required:
                      - name
                  volumeMounts:
                    type: array
                    items:
                      type: object
                      properties:
                        bindMountOptions:
                          type: array
                          items:
                            type: string
                        mountPath:
                          type: string
                        mountPropagation:
                          type: string
                        name:
                          type: string
                        readOnly:
                          type: boolean
                        recursiveReadOnly:
                          type: string
                        subPath:
                          type: string
                        subPathExpr:
                          type: string
                      required:
                      - mountPath
                      - name
                  args:
                    type: array
                    items:
                      type: string
                  nodeSelector:
                    type: object
                    additionalProperties:
                      type: string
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
                  replicas:
                    type: integer
                    format: int32
                    minimum: 0
                    default: 1
                description: The component that tracks where data is.
              worker:
                type: object
                properties:
                  disabled:
                    type: boolean
                  runtimeVersion:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                  options:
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
                  env:
                    type: array
                    items:
                      type: object
                      properties:
                        name:
                          type: string
                        value:
                          type: string
                        valueFrom:
                          type: object
                          properties:
                            configMapKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                            fieldRef:
                              type: object
                              properties:
                                apiVersion:
                                  type: string
                                fieldPath:
                                  type: string
                              required:
                              - fieldPath
                            fileKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                optional:
                                  type: boolean
                                path:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - key
                              - path
                              - volumeName
                            resourceFieldRef:
                              type: object
                              properties:
                                containerName:
                                  type: string
                                divisor:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                resource:
                                  type: string
                              required:
                              - resource
                            secretKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                      required:
                      - name
                  volumeMounts:
                    type: array
                    items:
                      type: object
                      properties:
                        bindMountOptions:
                          type: array
                          items:
                            type: string
                        mountPath:
                          type: string
                        mountPropagation:
                          type: string
                        name:
                          type: string
                        readOnly:
                          type: boolean
                        recursiveReadOnly:
                          type: string
                        subPath:
                          type: string
                        subPathExpr:
                          type: string
                      required:
                      - mountPath
                      - name
                  args:
                    type: array
                    items:
                      type: string
                  nodeSelector:
                    type: object
                    additionalProperties:
                      type: string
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
                  replicas:
                    type: integer
                    format: int32
                    minimum: 0
                    default: 1
                  tieredStore:
                    type: object
                    properties:
                      levels:
                        type: array
                        items:
                          description: 'One tier: memory of the process, a directory of the pod, or directories of the machine.'
                          type: object
                          properties:
                            processMemory:
                              description: Memory of the process itself.
                              type: object
                              properties:
                                quota:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                              required:
                              - quota
                            emptyDir:
                              description: A directory that is deleted with its pod.
                              type: object
                              properties:
                                quota:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                medium:
                                  description: '`Memory`, or empty for the machine''s disk.'
                                  type: string
                              required:
                              - quota
                            hostPath:
                              description: Host directories, each with a quota.
                              type: object
                              properties:
                                paths:
                                  type: array
                                  items:
                                    type: string
                                  minItems: 1
                                quotas:
                                  type: array
                                  items:
                                    x-kubernetes-int-or-string: true
                                    pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                  minItems: 1
                                type:
                                  description: The Kubernetes `hostPath` type, such as `DirectoryOrCreate`.
                                  type: string
                              required:
                              - paths
                              - quotas
                            high:
                              description: The high watermark, at which eviction starts, such as `0.95`.
                              type: string
                            low:
                              description: The low watermark, at which eviction stops.
                              type: string
                    description: A component's storage tiers, fastest first.
                description: The component that stores data.
              client:
                type: object
                properties:
                  disabled:
                    type: boolean
                  runtimeVersion:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                  options:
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
                  env:
                    type: array
                    items:
                      type: object
                      properties:
                        name:
                          type: string
                        value:
                          type: string
                        valueFrom:
                          type: object
                          properties:
                            configMapKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                            fieldRef:
                              type: object
                              properties:
                                apiVersion:
                                  type: string
                                fieldPath:
                                  type: string
                              required:
                              - fieldPath
                            fileKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                optional:
                                  type: boolean
                                path:
                                  type: string
                                volumeName:
                                  type: string
                              required:
                              - key
                              - path
                              - volumeName
                            resourceFieldRef:
                              type: object
                              properties:
                                containerName:
                                  type: string
                                divisor:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                resource:
                                  type: string
                              required:
                              - resource
                            secretKeyRef:
                              type: object
                              properties:
                                key:
                                  type: string
                                name:
                                  type: string
                                optional:
                                  type: boolean
                              required:
                              - key
                      required:
                      - name
                  volumeMounts:
                    type: array
                    items:
                      type: object
                      properties:
                        bindMountOptions:
                          type: array
                          items:
                            type: string
                        mountPath:
                          type: string
                        mountPropagation:
                          type: string
                        name:
                          type: string
                        readOnly:
                          type: boolean
                        recursiveReadOnly:
                          type: string
                        subPath:
                          type: string
                        subPathExpr:
                          type: string
                      required:
                      - mountPath
                      - name
                  args:
                    type: array
                    items:
                      type: string
                  nodeSelector:
                    type: object
                    additionalProperties:
                      type: string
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
                  tieredStore:
                    type: object
                    properties:
                      levels:
                        type: array
                        items:
                          description: 'One tier: memory of the process, a directory of the pod, or directories of the machine.'
                          type: object
                          properties:
                            processMemory:
                              description: Memory of the process itself.
                              type: object
                              properties:
                                quota:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                              required:
                              - quota
                            emptyDir:
                              description: A directory that is deleted with its pod.
                              type: object
                              properties:
                                quota:
                                  x-kubernetes-int-or-string: true
                                  pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                medium:
                                  description: '`Memory`, or empty for the machine''s disk.'
                                  type: string
                              required:
                              - quota
                            hostPath:
                              description: Host directories, each with a quota.
                              type: object
                              properties:
                                paths:
                                  type: array
                                  items:
                                    type: string
                                  minItems: 1
                                quotas:
                                  type: array
                                  items:
                                    x-kubernetes-int-or-string: true
                                    pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                  minItems: 1
                                type:
                                  description: The Kubernetes `hostPath` type, such as `DirectoryOrCreate`.
                                  type: string
                              required:
                              - paths
                              - quotas
                            high:
                              description: The high watermark, at which eviction starts, such as `0.95`.
                              type: string
                            low:
                              description: The low watermark, at which eviction stops.
                              type: string
                    description: A component's storage tiers, fastest first.
                  cleanPolicy:
                    type: string
                    enum:
                    - OnRuntimeDeleted
                    - OnDemand
                    description: When clients are removed.
                    default: OnRuntimeDeleted
                description: The component that exposes data to applications.
              options:
                type: object
                description: Engine options for all components.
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
              imagePullSecrets:
                type: array
                items:
                  type: object
                  properties:
                    name:
                      type: string
              volumes:
                type: array
                items:
                  type: object
                  properties:
                    awsElasticBlockStore:
                      type: object
                      properties:
                        fsType:
                          type: string
                        partition:
                          type: integer
                          format: int32
                        readOnly:
                          type: boolean
                        volumeID:
                          type: string
                      required:
                      - volumeID
                    azureDisk:
                      type: object
                      properties:
                        cachingMode:
                          type: string
                        diskName:
                          type: string
                        diskURI:
                          type: string
                        fsType:
                          type: string
                        kind:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - diskName
                      - diskURI
                    azureFile:
                      type: object
                      properties:
                        readOnly:
                          type: boolean
                        secretName:
                          type: string
                        shareName:
                          type: string
                      required:
                      - secretName
                      - shareName
                    cephfs:
                      type: object
                      properties:
                        monitors:
                          type: array
                          items:
                            type: string
                        path:
                          type: string
                        readOnly:
                          type: boolean
                        secretFile:
                          type: string
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        user:
                          type: string
                      required:
                      - monitors
                    cinder:
                      type: object
                      properties:
                        fsType:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        volumeID:
                          type: string
                      required:
                      - volumeID
                    configMap:
                      type: object
                      properties:
                        defaultMode:
                          type: integer
                          format: int32
                        defaultUser:
                          type: integer
                          format: int64
                        items:
                          type: array
                          items:
                            type: object
                            properties:
                              key:
                                type: string
                              mode:
                                type: integer
                                format: int32
                              path:
                                type: string
                              user:
                                type: integer
                                format: int64
                            required:
                            - key
                            - path
                        name:
                          type: string
                        optional:
                          type: boolean
                    csi:
                      type: object
                      properties:
                        driver:
                          type: string
                        fsType:
                          type: string
                        nodePublishSecretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        readOnly:
                          type: boolean
                        volumeAttributes:
                          type: object
                          additionalProperties:
                            type: string
                      required:
                      - driver
                    downwardAPI:
                      type: object
                      properties:
                        defaultMode:
                          type: integer
                          format: int32
                        defaultUser:
                          type: integer
                          format: int64
                        items:
                          type: array
                          items:
                            type: object
                            properties:
                              fieldRef:
                                type: object
                                properties:
                                  apiVersion:
                                    type: string
                                  fieldPath:
                                    type: string
                                required:
                                - fieldPath
                              mode:
                                type: integer
                                format: int32
                              path:
                                type: string
                              resourceFieldRef:
                                type: object
                                properties:
                                  containerName:
                                    type: string
                                  divisor:
                                    x-kubernetes-int-or-string: true
                                    pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                  resource:
                                    type: string
                                required:
                                - resource
                              user:
                                type: integer
                                format: int64
                            required:
                            - path
                    emptyDir:
                      type: object
                      properties:
                        medium:
                          type: string
                        mode:
                          type: integer
                          format: int32
                        sizeLimit:
                          x-kubernetes-int-or-string: true
                          pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                    ephemeral:
                      type: object
                      properties:
                        volumeClaimTemplate:
                          type: object
                          properties:
                            metadata:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            spec:
                              type: object
                              properties:
                                accessModes:
                                  type: array
                                  items:
                                    type: string
                                dataSource:
                                  type: object
                                  properties:
                                    apiGroup:
                                      type: string
                                    kind:
                                      type: string
                                    name:
                                      type: string
                                  required:
                                  - kind
                                  - name
                                dataSourceRef:
                                  type: object
                                  properties:
                                    apiGroup:
                                      type: string
                                    kind:
                                      type: string
                                    name:
                                      type: string
                                    namespace:
                                      type: string
                                  required:
                                  - kind
                                  - name
                                resources:
                                  type: object
                                  properties:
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
                                selector:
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
                                storageClassName:
                                  type: string
                                volumeAttributesClassName:
                                  type: string
                                volumeMode:
                                  type: string
                                volumeName:
                                  type: string
                          required:
                          - spec
                    fc:
                      type: object
                      properties:
                        fsType:
                          type: string
                        lun:
                          type: integer
                          format: int32
                        readOnly:
                          type: boolean
                        targetWWNs:
                          type: array
                          items:
                            type: string
                        wwids:
                          type: array
                          items:
                            type: string
                    flexVolume:
                      type: object
                      properties:
                        driver:
                          type: string
                        fsType:
                          type: string
                        options:
                          type: object
                          additionalProperties:
                            type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                      required:
                      - driver
                    flocker:
                      type: object
                      properties:
                        datasetName:
                          type: string
                        datasetUUID:
                          type: string
                    gcePersistentDisk:
                      type: object
                      properties:
                        fsType:
                          type: string
                        partition:
                          type: integer
                          format: int32
                        pdName:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - pdName
                    gitRepo:
                      type: object
                      properties:
                        directory:
                          type: string
                        repository:
                          type: string
                        revision:
                          type: string
                      required:
                      - repository
                    glusterfs:
                      type: object
                      properties:
                        endpoints:
                          type: string
                        path:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - endpoints
                      - path
                    hostPath:
                      type: object
                      properties:
                        path:
                          type: string
                        type:
                          type: string
                      required:
                      - path
                    image:
                      type: object
                      properties:
                        pullPolicy:
                          type: string
                        reference:
                          type: string
                    iscsi:
                      type: object
                      properties:
                        chapAuthDiscovery:
                          type: boolean
                        chapAuthSession:
                          type: boolean
                        fsType:
                          type: string
                        initiatorName:
                          type: string
                        iqn:
                          type: string
                        iscsiInterface:
                          type: string
                        lun:
                          type: integer
                          format: int32
                        portals:
                          type: array
                          items:
                            type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        targetPortal:
                          type: string
                      required:
                      - iqn
                      - lun
                      - targetPortal
                    name:
                      type: string
                    nfs:
                      type: object
                      properties:
                        path:
                          type: string
                        readOnly:
                          type: boolean
                        server:
                          type: string
                      required:
                      - path
                      - server
                    persistentVolumeClaim:
                      type: object
                      properties:
                        claimName:
                          type: string
                        readOnly:
                          type: boolean
                      required:
                      - claimName
                    photonPersistentDisk:
                      type: object
                      properties:
                        fsType:
                          type: string
                        pdID:
                          type: string
                      required:
                      - pdID
                    portworxVolume:
                      type: object
                      properties:
                        fsType:
                          type: string
                        readOnly:
                          type: boolean
                        volumeID:
                          type: string
                      required:
                      - volumeID
                    projected:
                      type: object
                      properties:
                        defaultMode:
                          type: integer
                          format: int32
                        defaultUser:
                          type: integer
                          format: int64
                        sources:
                          type: array
                          items:
                            type: object
                            properties:
                              clusterTrustBundle:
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
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                                  path:
                                    type: string
                                  signerName:
                                    type: string
                                  user:
                                    type: integer
                                    format: int64
                                required:
                                - path
                              configMap:
                                type: object
                                properties:
                                  items:
                                    type: array
                                    items:
                                      type: object
                                      properties:
                                        key:
                                          type: string
                                        mode:
                                          type: integer
                                          format: int32
                                        path:
                                          type: string
                                        user:
                                          type: integer
                                          format: int64
                                      required:
                                      - key
                                      - path
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                              downwardAPI:
                                type: object
                                properties:
                                  items:
                                    type: array
                                    items:
                                      type: object
                                      properties:
                                        fieldRef:
                                          type: object
                                          properties:
                                            apiVersion:
                                              type: string
                                            fieldPath:
                                              type: string
                                          required:
                                          - fieldPath
                                        mode:
                                          type: integer
                                          format: int32
                                        path:
                                          type: string
                                        resourceFieldRef:
                                          type: object
                                          properties:
                                            containerName:
                                              type: string
                                            divisor:
                                              x-kubernetes-int-or-string: true
                                              pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                                            resource:
                                              type: string
                                          required:
                                          - resource
                                        user:
                                          type: integer
                                          format: int64
                                      required:
                                      - path
                              podCertificate:
                                type: object
                                properties:
                                  certificateChainPath:
                                    type: string
                                  credentialBundlePath:
                                    type: string
                                  keyPath:
                                    type: string
                                  keyType:
                                    type: string
                                  maxExpirationSeconds:
                                    type: integer
                                    format: int32
                                  signerName:
                                    type: string
                                  user:
                                    type: integer
                                    format: int64
                                  userAnnotations:
                                    type: object
                                    additionalProperties:
                                      type: string
                                required:
                                - keyType
                                - signerName
                              secret:
                                type: object
                                properties:
                                  items:
                                    type: array
                                    items:
                                      type: object
                                      properties:
                                        key:
                                          type: string
                                        mode:
                                          type: integer
                                          format: int32
                                        path:
                                          type: string
                                        user:
                                          type: integer
                                          format: int64
                                      required:
                                      - key
                                      - path
                                  name:
                                    type: string
                                  optional:
                                    type: boolean
                              serviceAccountToken:
                                type: object
                                properties:
                                  audience:
                                    type: string
                                  expirationSeconds:
                                    type: integer
                                    format: int64
                                  path:
                                    type: string
                                  user:
                                    type: integer
                                    format: int64
                                required:
                                - path
                    quobyte:
                      type: object
                      properties:
                        group:
                          type: string
                        readOnly:
                          type: boolean
                        registry:
                          type: string
                        tenant:
                          type: string
                        user:
                          type: string
                        volume:
                          type: string
                      required:
                      - registry
                      - volume
                    rbd:
                      type: object
                      properties:
                        fsType:
                          type: string
                        image:
                          type: string
                        keyring:
                          type: string
                        monitors:
                          type: array
                          items:
                            type: string
                        pool:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        user:
                          type: string
                      required:
                      - image
                      - monitors
                    scaleIO:
                      type: object
                      properties:
                        fsType:
                          type: string
                        gateway:
                          type: string
                        protectionDomain:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        sslEnabled:
                          type: boolean
                        storageMode:
                          type: string
                        storagePool:
                          type: string
                        system:
                          type: string
                        volumeName:
                          type: string
                      required:
                      - gateway
                      - secretRef
                      - system
                    secret:
                      type: object
                      properties:
                        defaultMode:
                          type: integer
                          format: int32
                        defaultUser:
                          type: integer
                          format: int64
                        items:
                          type: array
                          items:
                            type: object
                            properties:
                              key:
                                type: string
                              mode:
                                type: integer
                                format: int32
                              path:
                                type: string
                              user:
                                type: integer
                                format: int64
                            required:
                            - key
                            - path
                        optional:
                          type: boolean
                        secretName:
                          type: string
                    storageos:
                      type: object
                      properties:
                        fsType:
                          type: string
                        readOnly:
                          type: boolean
                        secretRef:
                          type: object
                          properties:
                            name:
                              type: string
                        volumeName:
                          type: string
                        volumeNamespace:
                          type: string
                    vsphereVolume:
                      type: object
                      properties:
                        fsType:
                          type: string
                        storagePolicyID:
                          type: string
                        storagePolicyName:
                          type: string
                        volumePath:
                          type: string
                      required:
                      - volumePath
                  required:
                  - name
            required:
            - runtimeClassName
            description: Overrides of the class's settings.
          status:
            type: object
            properties:
              valueFile:
                type: string
              setupDuration:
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
              selector:
                type: string
                description: The workers' label selector, as a string.
              cacheAffinity:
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
                description: The nodes that hold cached data, for pods that read it.
                x-kubernetes-preserve-unknown-fields: true
              master:
                type: object
                properties:
                  phase:
                    type: string
                    description: The readiness of a runtime component.
                  reason:
                    type: string
                  message:
                    type: string
                  readyReplicas:
                    type: integer
                    format: int32
                  currentReplicas:
                    type: integer
                    format: int32
                  desiredReplicas:
                    type: integer
                    format: int32
                  unavailableReplicas:
                    type: integer
                    format: int32
                  availableReplicas:
                    type: integer
                    format: int32
                description: The status of an engine component.
                x-kubernetes-preserve-unknown-fields: true
              worker:
                type: object
                properties:
                  phase:
                    type: string
                    description: The readiness of a runtime component.
                  reason:
                    type: string
                  message:
                    type: string
                  readyReplicas:
                    type: integer
                    format: int32
                  currentReplicas:
                    type: integer
                    format: int32
                  desiredReplicas:
                    type: integer
                    format: int32
                  unavailableReplicas:
                    type: integer
                    format: int32
                  availableReplicas:
                    type: integer
                    format: int32
                description: The status of an engine component.
                x-kubernetes-preserve-unknown-fields: true
              client:
                type: object
                properties:
                  phase:
                    type: string
                    description: The readiness of a runtime component.
                  reason:
                    type: string
                  message:
                    type: string
                  readyReplicas:
                    type: integer
                    format: int32
                  currentReplicas:
                    type: integer
                    format: int32
                  desiredReplicas:
                    type: integer
                    format: int32
                  unavailableReplicas:
                    type: integer
                    format: int32
                  availableReplicas:
                    type: integer
                    format: int32
                description: The status of an engine component.
                x-kubernetes-preserve-unknown-fields: true
              mountTime:
                type: string
                format: date-time
              observedGeneration:
                type: integer
                format: int64
            description: The observed state of the engine.
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
        description: A dataset served by any cache engine.
    additionalPrinterColumns:
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Status
      type: string
      jsonPath: .status.worker.phase
    subresources:
      status: {}
