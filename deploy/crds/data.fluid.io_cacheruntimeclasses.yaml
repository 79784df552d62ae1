# Made by `fluvial member crds --output deploy/crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cacheruntimeclasses.data.fluid.io
  labels:
    app.kubernetes.io/part-of: fluvial
spec:
  group: data.fluid.io
  names:
    kind: CacheRuntimeClass
    listKind: CacheRuntimeClassList
    plural: cacheruntimeclasses
    singular: cacheruntimeclass
    categories:
    - fluid
  scope: Cluster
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
          fileSystemType:
            type: string
            description: The file system type of the client's mounts, as shown in the mount table.
          topology:
            type: object
            properties:
              master:
                type: object
                properties:
                  options:
                    type: object
                    additionalProperties:
                      type: string
                  template:
                    type: object
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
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
                  service:
                    type: object
                    properties:
                      headless:
                        type: object
                        description: 'A headless Service: each pod has its own DNS name.'
                    description: The Service through which other components reach this one.
                  dependencies:
                    type: object
                    properties:
                      secretMount:
                        type: object
                        properties:
                          enabled:
                            type: boolean
                        description: Whether the dataset's Secrets are mounted as files.
                      extraResources:
                        type: object
                        properties:
                          configMaps:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                                mountPath:
                                  type: string
                              description: A ConfigMap of the class and its mount path.
                        description: The class's ConfigMaps to mount as files.
                    description: Resources that the component's pods get in addition to their configuration.
                  executionEntries:
                    type: object
                    properties:
                      mountUFS:
                        type: object
                        properties:
                          command:
                            type: array
                            items:
                              type: string
                          timeout:
                            type: integer
                            format: int32
                        required:
                        - command
                        description: Mounts the dataset's sources, and prints which are mounted.
                      reportSummary:
                        type: object
                        properties:
                          command:
                            type: array
                            items:
                              type: string
                          timeout:
                            type: integer
                            format: int32
                        required:
                        - command
                        description: Prints how much is cached.
                    description: Commands that are run in the component's pods.
                description: How a component is run.
              worker:
                type: object
                properties:
                  options:
                    type: object
                    additionalProperties:
                      type: string
                  template:
                    type: object
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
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
                  service:
                    type: object
                    properties:
                      headless:
                        type: object
                        description: 'A headless Service: each pod has its own DNS name.'
                    description: The Service through which other components reach this one.
                  dependencies:
                    type: object
                    properties:
                      secretMount:
                        type: object
                        properties:
                          enabled:
                            type: boolean
                        description: Whether the dataset's Secrets are mounted as files.
                      extraResources:
                        type: object
                        properties:
                          configMaps:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                                mountPath:
                                  type: string
                              description: A ConfigMap of the class and its mount path.
                        description: The class's ConfigMaps to mount as files.
                    description: Resources that the component's pods get in addition to their configuration.
                  executionEntries:
                    type: object
                    properties:
                      mountUFS:
                        type: object
                        properties:
                          command:
                            type: array
                            items:
                              type: string
                          timeout:
                            type: integer
                            format: int32
                        required:
                        - command
                        description: Mounts the dataset's sources, and prints which are mounted.
                      reportSummary:
                        type: object
                        properties:
                          command:
                            type: array
                            items:
                              type: string
                          timeout:
                            type: integer
                            format: int32
                        required:
                        - command
                        description: Prints how much is cached.
                    description: Commands that are run in the component's pods.
                description: How a component is run.
              client:
                type: object
                properties:
                  options:
                    type: object
                    additionalProperties:
                      type: string
                  template:
                    type: object
                    properties:
                      metadata:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      spec:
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
                  service:
                    type: object
                    properties:
                      headless:
                        type: object
                        description: 'A headless Service: each pod has its own DNS name.'
                    description: The Service through which other components reach this one.
                  dependencies:
                    type: object
                    properties:
                      secretMount:
                        type: object
                        properties:
                          enabled:
                            type: boolean
                        description: Whether the dataset's Secrets are mounted as files.
                      extraResources:
                        type: object
                        properties:
                          configMaps:
                            type: array
                            items:
                              type: object
                              properties:
                                name:
                                  type: string
                                mountPath:
                                  type: string
                              description: A ConfigMap of the class and its mount path.
                        description: The class's ConfigMaps to mount as files.
                    description: Resources that the component's pods get in addition to their configuration.
                  executionEntries:
                    type: object
                    properties:
                      mountUFS:
                        type: object
                        properties:
                          command:
                            type: array
                            items:
                              type: string
                          timeout:
                            type: integer
                            format: int32
                        required:
                        - command
                        description: Mounts the dataset's sources, and prints which are mounted.
                      reportSummary:
                        type: object
                        properties:
                          command:
                            type: array
                            items:
                              type: string
                          timeout:
                            type: integer
                            format: int32
                        required:
                        - command
                        description: Prints how much is cached.
                    description: Commands that are run in the component's pods.
                description: How a component is run.
            description: The engine's components.
          extraResources:
            type: object
            properties:
              configMaps:
                type: array
                items:
                  type: object
                  properties:
                    name:
                      type: string
                    data:
                      type: object
                      additionalProperties:
                        type: string
                  description: A ConfigMap.
            description: Resources created for each CacheRuntime.
          dataOperationSpecs:
            type: array
            items:
              description: How the engine does one kind of operation.
              type: object
              properties:
                name:
                  description: The operation kinds that Fluid defines.
                  type: string
                  enum:
                  - DataLoad
                  - DataBackup
                  - DataMigrate
                  - DataProcess
                image:
                  type: string
                command:
                  type: array
                  items:
                    type: string
                args:
                  type: array
                  items:
                    type: string
              required:
              - name
            description: How the engine runs data operations. Operations that are not listed are unsupported.
        description: A cache engine that CacheRuntimes run. It has neither `spec` nor `status`.
        required:
        - fileSystemType
    additionalPrinterColumns:
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
