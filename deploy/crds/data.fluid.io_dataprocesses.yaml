# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: dataprocesses.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: DataProcess
    listKind: DataProcessList
    plural: dataprocesses
    singular: dataprocess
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
                type: object
                properties:
                  name:
                    type: string
                  namespace:
                    type: string
                    description: |-
                      Defaults to the process's own namespace. A dataset of another namespace is mounted read-only, and must be shared
                      with the process's creator.
                  version:
                    type: string
                    description: |-
                      The number, tag or root of a version to mount read-only. Defaults to the version that is current when the
                      process starts.
                  mountPath:
                    type: string
                  subPath:
                    type: string
                required:
                - name
                - mountPath
                description: A dataset and its mount path in the containers.
              processor:
                type: object
                properties:
                  serviceAccountName:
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
                  job:
                    type: object
                    properties:
                      podSpec:
                        type: object
                        properties:
                          activeDeadlineSeconds:
                            type: integer
                            format: int64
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
                          automountServiceAccountToken:
                            type: boolean
                          containers:
                            type: array
                            items:
                              type: object
                              properties:
                                args:
                                  type: array
                                  items:
                                    type: string
                                command:
                                  type: array
                                  items:
                                    type: string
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
                                envFrom:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      configMapRef:
                                        type: object
                                        properties:
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                      prefix:
                                        type: string
                                      secretRef:
                                        type: object
                                        properties:
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                image:
                                  type: string
                                imagePullPolicy:
                                  type: string
                                lifecycle:
                                  type: object
                                  properties:
                                    postStart:
                                      type: object
                                      properties:
                                        exec:
                                          type: object
                                          properties:
                                            command:
                                              type: array
                                              items:
                                                type: string
                                        httpGet:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            httpHeaders:
                                              type: array
                                              items:
                                                type: object
                                                properties:
                                                  name:
                                                    type: string
                                                  value:
                                                    type: string
                                                required:
                                                - name
                                                - value
                                            path:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                            protocol:
                                              type: string
                                            scheme:
                                              type: string
                                          required:
                                          - port
                                        sleep:
                                          type: object
                                          properties:
                                            seconds:
                                              type: integer
                                              format: int64
                                          required:
                                          - seconds
                                        tcpSocket:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                          required:
                                          - port
                                    preStop:
                                      type: object
                                      properties:
                                        exec:
                                          type: object
                                          properties:
                                            command:
                                              type: array
                                              items:
                                                type: string
                                        httpGet:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            httpHeaders:
                                              type: array
                                              items:
                                                type: object
                                                properties:
                                                  name:
                                                    type: string
                                                  value:
                                                    type: string
                                                required:
                                                - name
                                                - value
                                            path:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                            protocol:
                                              type: string
                                            scheme:
                                              type: string
                                          required:
                                          - port
                                        sleep:
                                          type: object
                                          properties:
                                            seconds:
                                              type: integer
                                              format: int64
                                          required:
                                          - seconds
                                        tcpSocket:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                          required:
                                          - port
                                    stopSignal:
                                      type: string
                                livenessProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                name:
                                  type: string
                                ports:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      containerPort:
                                        type: integer
                                        format: int32
                                      hostIP:
                                        type: string
                                      hostPort:
                                        type: integer
                                        format: int32
                                      name:
                                        type: string
                                      protocol:
                                        type: string
                                        default: TCP
                                    required:
                                    - containerPort
                                readinessProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                resizePolicy:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      resourceName:
                                        type: string
                                      restartPolicy:
                                        type: string
                                    required:
                                    - resourceName
                                    - restartPolicy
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
                                restartPolicy:
                                  type: string
                                restartPolicyRules:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      action:
                                        type: string
                                      exitCodes:
                                        type: object
                                        properties:
                                          operator:
                                            type: string
                                          values:
                                            type: array
                                            items:
                                              type: integer
                                              format: int32
                                        required:
                                        - operator
                                    required:
                                    - action
                                securityContext:
                                  type: object
                                  properties:
                                    allowPrivilegeEscalation:
                                      type: boolean
                                    appArmorProfile:
                                      type: object
                                      properties:
                                        localhostProfile:
                                          type: string
                                        type:
                                          type: string
                                      required:
                                      - type
                                    capabilities:
                                      type: object
                                      properties:
                                        add:
                                          type: array
                                          items:
                                            type: string
                                        drop:
                                          type: array
                                          items:
                                            type: string
                                    privileged:
                                      type: boolean
                                    procMount:
                                      type: string
                                    readOnlyRootFilesystem:
                                      type: boolean
                                    runAsGroup:
                                      type: integer
                                      format: int64
                                    runAsNonRoot:
                                      type: boolean
                                    runAsUser:
                                      type: integer
                                      format: int64
                                    seLinuxOptions:
                                      type: object
                                      properties:
                                        level:
                                          type: string
                                        role:
                                          type: string
                                        type:
                                          type: string
                                        user:
                                          type: string
                                    seccompProfile:
                                      type: object
                                      properties:
                                        localhostProfile:
                                          type: string
                                        type:
                                          type: string
                                      required:
                                      - type
                                    windowsOptions:
                                      type: object
                                      properties:
                                        gmsaCredentialSpec:
                                          type: string
                                        gmsaCredentialSpecName:
                                          type: string
                                        hostProcess:
                                          type: boolean
                                        runAsUserName:
                                          type: string
                                startupProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                stdin:
                                  type: boolean
                                stdinOnce:
                                  type: boolean
                                terminationMessagePath:
                                  type: string
                                terminationMessagePolicy:
                                  type: string
                                tty:
                                  type: boolean
                                volumeDevices:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      devicePath:
                                        type: string
                                      name:
                                        type: string
                                    required:
                                    - devicePath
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
                                workingDir:
                                  type: string
                              required:
                              - name
                          dnsConfig:
                            type: object
                            properties:
                              nameservers:
                                type: array
                                items:
                                  type: string
                              options:
                                type: array
                                items:
                                  type: object
                                  properties:
                                    name:
                                      type: string
                                    value:
                                      type: string
                              searches:
                                type: array
                                items:
                                  type: string
                          dnsPolicy:
                            type: string
                          enableServiceLinks:
                            type: boolean
                          ephemeralContainers:
                            type: array
                            items:
                              type: object
                              properties:
                                args:
                                  type: array
                                  items:
                                    type: string
                                command:
                                  type: array
                                  items:
                                    type: string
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
                                envFrom:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      configMapRef:
                                        type: object
                                        properties:
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                      prefix:
                                        type: string
                                      secretRef:
                                        type: object
                                        properties:
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                image:
                                  type: string
                                imagePullPolicy:
                                  type: string
                                lifecycle:
                                  type: object
                                  properties:
                                    postStart:
                                      type: object
                                      properties:
                                        exec:
                                          type: object
                                          properties:
                                            command:
                                              type: array
                                              items:
                                                type: string
                                        httpGet:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            httpHeaders:
                                              type: array
                                              items:
                                                type: object
                                                properties:
                                                  name:
                                                    type: string
                                                  value:
                                                    type: string
                                                required:
                                                - name
                                                - value
                                            path:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                            protocol:
                                              type: string
                                            scheme:
                                              type: string
                                          required:
                                          - port
                                        sleep:
                                          type: object
                                          properties:
                                            seconds:
                                              type: integer
                                              format: int64
                                          required:
                                          - seconds
                                        tcpSocket:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                          required:
                                          - port
                                    preStop:
                                      type: object
                                      properties:
                                        exec:
                                          type: object
                                          properties:
                                            command:
                                              type: array
                                              items:
                                                type: string
                                        httpGet:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            httpHeaders:
                                              type: array
                                              items:
                                                type: object
                                                properties:
                                                  name:
                                                    type: string
                                                  value:
                                                    type: string
                                                required:
                                                - name
                                                - value
                                            path:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                            protocol:
                                              type: string
                                            scheme:
                                              type: string
                                          required:
                                          - port
                                        sleep:
                                          type: object
                                          properties:
                                            seconds:
                                              type: integer
                                              format: int64
                                          required:
                                          - seconds
                                        tcpSocket:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                          required:
                                          - port
                                    stopSignal:
                                      type: string
                                livenessProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                name:
                                  type: string
                                ports:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      containerPort:
                                        type: integer
                                        format: int32
                                      hostIP:
                                        type: string
                                      hostPort:
                                        type: integer
                                        format: int32
                                      name:
                                        type: string
                                      protocol:
                                        type: string
                                        default: TCP
                                    required:
                                    - containerPort
                                readinessProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                resizePolicy:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      resourceName:
                                        type: string
                                      restartPolicy:
                                        type: string
                                    required:
                                    - resourceName
                                    - restartPolicy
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
                                restartPolicy:
                                  type: string
                                restartPolicyRules:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      action:
                                        type: string
                                      exitCodes:
                                        type: object
                                        properties:
                                          operator:
                                            type: string
                                          values:
                                            type: array
                                            items:
                                              type: integer
                                              format: int32
                                        required:
                                        - operator
                                    required:
                                    - action
                                securityContext:
                                  type: object
                                  properties:
                                    allowPrivilegeEscalation:
                                      type: boolean
                                    appArmorProfile:
                                      type: object
                                      properties:
                                        localhostProfile:
                                          type: string
                                        type:
                                          type: string
                                      required:
                                      - type
                                    capabilities:
                                      type: object
                                      properties:
                                        add:
                                          type: array
                                          items:
                                            type: string
                                        drop:
                                          type: array
                                          items:
                                            type: string
                                    privileged:
                                      type: boolean
                                    procMount:
                                      type: string
                                    readOnlyRootFilesystem:
                                      type: boolean
                                    runAsGroup:
                                      type: integer
                                      format: int64
                                    runAsNonRoot:
                                      type: boolean
                                    runAsUser:
                                      type: integer
                                      format: int64
                                    seLinuxOptions:
                                      type: object
                                      properties:
                                        level:
                                          type: string
                                        role:
                                          type: string
                                        type:
                                          type: string
                                        user:
                                          type: string
                                    seccompProfile:
                                      type: object
                                      properties:
                                        localhostProfile:
                                          type: string
                                        type:
                                          type: string
                                      required:
                                      - type
                                    windowsOptions:
                                      type: object
                                      properties:
                                        gmsaCredentialSpec:
                                          type: string
                                        gmsaCredentialSpecName:
                                          type: string
                                        hostProcess:
                                          type: boolean
                                        runAsUserName:
                                          type: string
                                startupProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                stdin:
                                  type: boolean
                                stdinOnce:
                                  type: boolean
                                targetContainerName:
                                  type: string
                                terminationMessagePath:
                                  type: string
                                terminationMessagePolicy:
                                  type: string
                                tty:
                                  type: boolean
                                volumeDevices:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      devicePath:
                                        type: string
                                      name:
                                        type: string
                                    required:
                                    - devicePath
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
                                workingDir:
                                  type: string
                              required:
                              - name
                          evictionResponders:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                                priority:
                                  type: integer
                                  format: int32
                              required:
                              - name
                              - priority
                          hostAliases:
                            type: array
                            items:
                              type: object
                              properties:
                                hostnames:
                                  type: array
                                  items:
                                    type: string
                                ip:
                                  type: string
                          hostIPC:
                            type: boolean
                          hostNetwork:
                            type: boolean
                          hostPID:
                            type: boolean
                          hostUsers:
                            type: boolean
                          hostname:
                            type: string
                          hostnameOverride:
                            type: string
                          imagePullSecrets:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                          initContainers:
                            type: array
                            items:
                              type: object
                              properties:
                                args:
                                  type: array
                                  items:
                                    type: string
                                command:
                                  type: array
                                  items:
                                    type: string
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
                                envFrom:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      configMapRef:
                                        type: object
                                        properties:
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                      prefix:
                                        type: string
                                      secretRef:
                                        type: object
                                        properties:
                                          name:
                                            type: string
                                          optional:
                                            type: boolean
                                image:
                                  type: string
                                imagePullPolicy:
                                  type: string
                                lifecycle:
                                  type: object
                                  properties:
                                    postStart:
                                      type: object
                                      properties:
                                        exec:
                                          type: object
                                          properties:
                                            command:
                                              type: array
                                              items:
                                                type: string
                                        httpGet:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            httpHeaders:
                                              type: array
                                              items:
                                                type: object
                                                properties:
                                                  name:
                                                    type: string
                                                  value:
                                                    type: string
                                                required:
                                                - name
                                                - value
                                            path:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                            protocol:
                                              type: string
                                            scheme:
                                              type: string
                                          required:
                                          - port
                                        sleep:
                                          type: object
                                          properties:
                                            seconds:
                                              type: integer
                                              format: int64
                                          required:
                                          - seconds
                                        tcpSocket:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                          required:
                                          - port
                                    preStop:
                                      type: object
                                      properties:
                                        exec:
                                          type: object
                                          properties:
                                            command:
                                              type: array
                                              items:
                                                type: string
                                        httpGet:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            httpHeaders:
                                              type: array
                                              items:
                                                type: object
                                                properties:
                                                  name:
                                                    type: string
                                                  value:
                                                    type: string
                                                required:
                                                - name
                                                - value
                                            path:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                            protocol:
                                              type: string
                                            scheme:
                                              type: string
                                          required:
                                          - port
                                        sleep:
                                          type: object
                                          properties:
                                            seconds:
                                              type: integer
                                              format: int64
                                          required:
                                          - seconds
                                        tcpSocket:
                                          type: object
                                          properties:
                                            host:
                                              type: string
                                            port:
                                              x-kubernetes-int-or-string: true
                                          required:
                                          - port
                                    stopSignal:
                                      type: string
                                livenessProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                name:
                                  type: string
                                ports:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      containerPort:
                                        type: integer
                                        format: int32
                                      hostIP:
                                        type: string
                                      hostPort:
                                        type: integer
                                        format: int32
                                      name:
                                        type: string
                                      protocol:
                                        type: string
                                        default: TCP
                                    required:
                                    - containerPort
                                readinessProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                resizePolicy:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      resourceName:
                                        type: string
                                      restartPolicy:
                                        type: string
                                    required:
                                    - resourceName
                                    - restartPolicy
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
                                restartPolicy:
                                  type: string
                                restartPolicyRules:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      action:
                                        type: string
                                      exitCodes:
                                        type: object
                                        properties:
                                          operator:
                                            type: string
                                          values:
                                            type: array
                                            items:
                                              type: integer
                                              format: int32
                                        required:
                                        - operator
                                    required:
                                    - action
                                securityContext:
                                  type: object
                                  properties:
                                    allowPrivilegeEscalation:
                                      type: boolean
                                    appArmorProfile:
                                      type: object
                                      properties:
                                        localhostProfile:
                                          type: string
                                        type:
                                          type: string
                                      required:
                                      - type
                                    capabilities:
                                      type: object
                                      properties:
                                        add:
                                          type: array
                                          items:
                                            type: string
                                        drop:
                                          type: array
                                          items:
                                            type: string
                                    privileged:
                                      type: boolean
                                    procMount:
                                      type: string
                                    readOnlyRootFilesystem:
                                      type: boolean
                                    runAsGroup:
                                      type: integer
                                      format: int64
                                    runAsNonRoot:
                                      type: boolean
                                    runAsUser:
                                      type: integer
                                      format: int64
                                    seLinuxOptions:
                                      type: object
                                      properties:
                                        level:
                                          type: string
                                        role:
                                          type: string
                                        type:
                                          type: string
                                        user:
                                          type: string
                                    seccompProfile:
                                      type: object
                                      properties:
                                        localhostProfile:
                                          type: string
                                        type:
                                          type: string
                                      required:
                                      - type
                                    windowsOptions:
                                      type: object
                                      properties:
                                        gmsaCredentialSpec:
                                          type: string
                                        gmsaCredentialSpecName:
                                          type: string
                                        hostProcess:
                                          type: boolean
                                        runAsUserName:
                                          type: string
                                startupProbe:
                                  type: object
                                  properties:
                                    exec:
                                      type: object
                                      properties:
                                        command:
                                          type: array
                                          items:
                                            type: string
                                    failureThreshold:
                                      type: integer
                                      format: int32
                                    grpc:
                                      type: object
                                      properties:
                                        mode:
                                          type: string
                                        port:
                                          type: integer
                                          format: int32
                                        service:
                                          type: string
                                          default: ''
                                      required:
                                      - port
                                    httpGet:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        httpHeaders:
                                          type: array
                                          items:
                                            type: object
                                            properties:
                                              name:
                                                type: string
                                              value:
                                                type: string
                                            required:
                                            - name
                                            - value
                                        path:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                        protocol:
                                          type: string
                                        scheme:
                                          type: string
                                      required:
                                      - port
                                    initialDelaySeconds:
                                      type: integer
                                      format: int32
                                    periodSeconds:
                                      type: integer
                                      format: int32
                                    successThreshold:
                                      type: integer
                                      format: int32
                                    tcpSocket:
                                      type: object
                                      properties:
                                        host:
                                          type: string
                                        port:
                                          x-kubernetes-int-or-string: true
                                      required:
                                      - port
                                    terminationGracePeriodSeconds:
                                      type: integer
                                      format: int64
                                    timeoutSeconds:
                                      type: integer
                                      format: int32
                                stdin:
                                  type: boolean
                                stdinOnce:
                                  type: boolean
                                terminationMessagePath:
                                  type: string
                                terminationMessagePolicy:
                                  type: string
                                tty:
                                  type: boolean
                                volumeDevices:
                                  type: array
                                  items:
                                    type: object
                                    properties:
                                      devicePath:
                                        type: string
                                      name:
                                        type: string
                                    required:
                                    - devicePath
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
                                workingDir:
                                  type: string
                              required:
                              - name
                          nodeName:
                            type: string
                          nodeSelector:
                            type: object
                            additionalProperties:
                              type: string
                          os:
                            type: object
                            properties:
                              name:
                                type: string
                            required:
                            - name
                          overhead:
                            type: object
                            additionalProperties:
                              x-kubernetes-int-or-string: true
                              pattern: ^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$
                          preemptionPolicy:
                            type: string
                          priority:
                            type: integer
                            format: int32
                          priorityClassName:
                            type: string
                          readinessGates:
                            type: array
                            items:
                              type: object
                              properties:
                                conditionType:
                                  type: string
                              required:
                              - conditionType
                          resourceClaims:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                                resourceClaimName:
                                  type: string
                                resourceClaimTemplateName:
                                  type: string
                                source:
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                              required:
                              - name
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
                          restartPolicy:
                            type: string
                          runtimeClassName:
                            type: string
                          schedulerName:
                            type: string
                          schedulingGates:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                              required:
                              - name
                          schedulingGroup:
                            type: object
                            properties:
                              podGroupName:
                                type: string
                          securityContext:
                            type: object
                            properties:
                              appArmorProfile:
                                type: object
                                properties:
                                  localhostProfile:
                                    type: string
                                  type:
                                    type: string
                                required:
                                - type
                              fsGroup:
                                type: integer
                                format: int64
                              fsGroupChangePolicy:
                                type: string
                              runAsGroup:
                                type: integer
                                format: int64
                              runAsNonRoot:
                                type: boolean
                              runAsUser:
                                type: integer
                                format: int64
                              seLinuxChangePolicy:
                                type: string
                              seLinuxOptions:
                                type: object
                                properties:
                                  level:
                                    type: string
                                  role:
                                    type: string
                                  type:
                                    type: string
                                  user:
                                    type: string
                              seccompProfile:
                                type: object
                                properties:
                                  localhostProfile:
                                    type: string
                                  type:
                                    type: string
                                required:
                                - type
                              supplementalGroups:
                                type: array
                                items:
                                  type: integer
                                  format: int64
                              supplementalGroupsPolicy:
                                type: string
                              sysctls:
                                type: array
                                items:
                                  type: object
                                  properties:
                                    name:
                                      type: string
                                    value:
                                      type: string
                                  required:
                                  - name
                                  - value
                              windowsOptions:
                                type: object
                                properties:
                                  gmsaCredentialSpec:
                                    type: string
                                  gmsaCredentialSpecName:
                                    type: string
                                  hostProcess:
                                    type: boolean
                                  runAsUserName:
                                    type: string
                          serviceAccount:
                            type: string
                          serviceAccountName:
                            type: string
                          setHostnameAsFQDN:
                            type: boolean
                          shareProcessNamespace:
                            type: boolean
                          subdomain:
                            type: string
                          terminationGracePeriodSeconds:
                            type: integer
                            format: int64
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
                          topologySpreadConstraints:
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
                                maxSkew:
                                  type: integer
                                  format: int32
                                minDomains:
                                  type: integer
                                  format: int32
                                nodeAffinityPolicy:
                                  type: string
                                nodeTaintsPolicy:
                                  type: string
                                topologyKey:
                                  type: string
                                whenUnsatisfiable:
                                  type: string
                              required:
                              - maxSkew
                              - topologyKey
                              - whenUnsatisfiable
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
                        - containers
                    description: A pod that runs to completion.
                  script:
                    type: object
                    properties:
                      image:
                        type: string
                      imageTag:
                        type: string
                      imagePullPolicy:
                        type: string
                      restartPolicy:
                        type: string
                        enum:
                        - Never
                        - OnFailure
                        description: Whether a script that failed is run again in its pod.
                        default: Never
                      command:
                        type: array
                        items:
                          type: string
                        description: The interpreter, such as `bash`.
                      source:
                        type: string
                        description: The script's text.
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
                    required:
                    - source
                    description: A script and what runs it.
                description: Either a job or a script.
              cluster:
                type: string
                description: The cluster to run in. Defaults to the one that has the dataset, or can get it soonest.
              retries:
                type: integer
                format: int64
                minimum: 0
                description: 'The number of retries after a failure. Defaults to 3 with `restartPolicy: OnFailure`, otherwise 0.'
                maximum: 4294967295
              timeoutSeconds:
                type: integer
                format: int64
                minimum: 0
                description: Seconds after which the process is stopped and fails, counted over all attempts.
                maximum: 4294967295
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
                description: The operation that must be complete before this one starts.
            required:
            - dataset
            - processor
            description: |-
              What is run over which dataset. Fluid's fields, plus `cluster`, `retries`, `timeoutSeconds`, `dryRun`, `pause`,
              `cancel`, `priority`, `trigger`.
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
              result:
                type: string
                description: The output that the process wrote to the file named by `FLUVIAL_RESULT`, for later steps to use.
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
                description: The versions that the process reads.
              outputs:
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
                description: The versions that contain the files which the process wrote.
              volumes:
                type: array
                items:
                  description: A dataset that a process has mounted.
                  type: object
                  properties:
                    claim:
                      description: The dataset that is mounted, as `[NAMESPACE/]NAME[@REF]`.
                      type: string
                    start:
                      description: The dataset's version when the process started.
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
                    mode:
                      description: Whether a process sees changes that are made to a dataset while it runs.
                      type: string
                    writeToken:
                      description: A token that the dataset's mounts reported before the process started. Any write changes the token.
                      type: string
                    awaitedScan:
                      description: Once the dataset's `listedChanges` reaches this value, its version contains everything that the process wrote.
                      type: integer
                      format: int64
                  x-kubernetes-preserve-unknown-fields: true
                description: How each dataset is mounted for the process, starting with `spec.dataset`.
              exitedTime:
                type: string
                format: date-time
                description: When the hub learnt that the process had exited.
              infos:
                type: object
                additionalProperties:
                  type: string
            description: The observed state of the operation.
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
        description: A job or a script over one dataset.
    additionalPrinterColumns:
    - name: Dataset
      type: string
      jsonPath: .spec.dataset.name
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Duration
      type: string
      jsonPath: .status.duration
    subresources:
      status: {}
