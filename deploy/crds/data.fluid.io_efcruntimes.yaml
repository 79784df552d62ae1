# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: efcruntimes.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: EFCRuntime
    listKind: EFCRuntimeList
    plural: efcruntimes
    singular: efcruntime
    categories:
    - fluid
    shortNames:
    - efc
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
              master:
                type: object
                properties:
                  replicas:
                    type: integer
                    format: int32
                    minimum: 1
                  version:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                  properties:
                    type: object
                    additionalProperties:
                      type: string
                  ports:
                    type: object
                    additionalProperties:
                      type: integer
                      format: int64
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
                  disabled:
                    type: boolean
                  nodeSelector:
                    type: object
                    additionalProperties:
                      type: string
                  networkMode:
                    type: string
                    enum:
                    - ''
                    - HostNetwork
                    - ContainerNetwork
                    description: 'A pod''s network: the host''s, unless `ContainerNetwork` is set.'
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
                description: The master or the workers.
              worker:
                type: object
                properties:
                  replicas:
                    type: integer
                    format: int32
                    minimum: 1
                  version:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                  properties:
                    type: object
                    additionalProperties:
                      type: string
                  ports:
                    type: object
                    additionalProperties:
                      type: integer
                      format: int64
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
                  disabled:
                    type: boolean
                  nodeSelector:
                    type: object
                    additionalProperties:
                      type: string
                  networkMode:
                    type: string
                    enum:
                    - ''
                    - HostNetwork
                    - ContainerNetwork
                    description: 'A pod''s network: the host''s, unless `ContainerNetwork` is set.'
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
                description: The master or the workers.
              initFuse:
                type: object
                properties:
                  version:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                description: What prepares a machine for the client.
              fuse:
                type: object
                properties:
                  version:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                    description: A container image.
                  properties:
                    type: object
                    additionalProperties:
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
                  nodeSelector:
                    type: object
                    additionalProperties:
                      type: string
                  cleanPolicy:
                    type: string
                    description: '`OnRuntimeDeleted` (default), `OnDemand` or `OnFuseChanged`.'
                  networkMode:
                    type: string
                    enum:
                    - ''
                    - HostNetwork
                    - ContainerNetwork
                    description: 'A pod''s network: the host''s, unless `ContainerNetwork` is set.'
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
                description: The FUSE pods that mount the dataset.
              tieredstore:
                type: object
                properties:
                  levels:
                    type: array
                    items:
                      description: One tier of a cache.
                      type: object
                      properties:
                        mediumtype:
                          description: A tier's storage medium.
                          type: string
                          enum:
                          - MEM
                          - SSD
                          - HDD
                        volumeType:
                          description: Whether a tier outlives its pod.
                          type: string
                          enum:
                          - hostPath
                          - emptyDir
                          default: hostPath
                        volumeSource:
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
                          description: The tier's volume source, if a host path is not enough.
                        path:
                          description: Directories, joined by commas.
                          type: string
                          minLength: 1
                        quota:
                          description: The total capacity, split evenly across the directories.
                          x-kubernetes-int-or-string: true
                          pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                        quotaList:
                          description: The capacity of each directory, comma-separated.
                          type: string
                        high:
                          description: The high watermark, at which eviction starts, such as `0.95`.
                          type: string
                        low:
                          description: The low watermark, at which eviction stops.
                          type: string
                      required:
                      - mediumtype
                description: Where cached data is kept, the fastest tier first.
              replicas:
                type: integer
                format: int32
                description: How many workers there are.
              osAdvise:
                type: object
                properties:
                  osVersion:
                    type: string
                  enabled:
                    type: boolean
                description: Whether the machine is tuned for the client.
              cleanCachePolicy:
                type: object
                properties:
                  gracePeriodSeconds:
                    type: integer
                    format: int32
                    default: 60
                  maxRetryAttempts:
                    type: integer
                    format: int32
                    default: 3
                description: How caches are cleaned up when a runtime is deleted.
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
            description: The engine's components and their shared settings.
          status:
            type: object
            properties:
              valueFile:
                type: string
              masterPhase:
                type: string
                description: The readiness of a runtime component.
              masterReason:
                type: string
              workerPhase:
                type: string
                description: The readiness of a runtime component.
              workerReason:
                type: string
              fusePhase:
                type: string
                description: The readiness of a runtime component.
              fuseReason:
                type: string
              desiredMasterNumberScheduled:
                type: integer
                format: int32
              currentMasterNumberScheduled:
                type: integer
                format: int32
              masterNumberReady:
                type: integer
                format: int32
              desiredWorkerNumberScheduled:
                type: integer
                format: int32
              currentWorkerNumberScheduled:
                type: integer
                format: int32
              workerNumberReady:
                type: integer
                format: int32
              workerNumberAvailable:
                type: integer
                format: int32
              workerNumberUnavailable:
                type: integer
                format: int32
              desiredFuseNumberScheduled:
                type: integer
                format: int32
              currentFuseNumberScheduled:
                type: integer
                format: int32
              fuseNumberReady:
                type: integer
                format: int32
              fuseNumberAvailable:
                type: integer
                format: int32
              fuseNumberUnavailable:
                type: integer
                format: int32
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
              cacheStates:
                type: object
                description: 'Human-readable statistics: `cached`, `cachedPercentage`, `cacheHitRatio` and more.'
                additionalProperties:
                  type: string
              selector:
                type: string
                description: The workers' label selector, for autoscalers.
              apiGateway:
                type: object
                properties:
                  endpoint:
                    type: string
                description: The endpoint of an engine's API gateway.
                x-kubernetes-preserve-unknown-fields: true
              mountTime:
                type: string
                format: date-time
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
              observedGeneration:
                type: integer
                format: int64
            description: The observed state of a runtime's masters, workers and FUSE pods.
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
        description: A dataset served by EFC.
    additionalPrinterColumns:
    - name: Ready Masters
      type: integer
      jsonPath: .status.masterNumberReady
      priority: 10
    - name: Desired Masters
      type: integer
      jsonPath: .status.desiredMasterNumberScheduled
      priority: 10
    - name: Master Phase
      type: string
      jsonPath: .status.masterPhase
    - name: Ready Workers
      type: integer
      jsonPath: .status.workerNumberReady
      priority: 10
    - name: Desired Workers
      type: integer
      jsonPath: .status.desiredWorkerNumberScheduled
      priority: 10
    - name: Worker Phase
      type: string
      jsonPath: .status.workerPhase
    - name: Ready Fuses
      type: integer
      jsonPath: .status.fuseNumberReady
      priority: 10
    - name: Desired Fuses
      type: integer
      jsonPath: .status.desiredFuseNumberScheduled
      priority: 10
    - name: Fuse Phase
      type: string
      jsonPath: .status.fusePhase
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    subresources:
      status: {}
      scale:
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.currentWorkerNumberScheduled
