# The cluster's agent.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: fluvial-member
  namespace: {{ .Release.Namespace | quote }}
  annotations: {{ .Values.serviceAccount.annotations | toJson }}
---
# The join settings and, after joining, the agent's identity. The agent needs no other persistent storage.
apiVersion: v1
kind: Secret
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
stringData:
  hub: {{ .Values.hub | quote }}
  token: {{ .Values.token | quote }}
  hub-pin: {{ .Values.hubPin | quote }}
  cluster: {{ .Values.clusterName | quote }}
---
# The nodes' join settings. The nodes wait until the agent has filled them in.
apiVersion: v1
kind: ConfigMap
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
---
apiVersion: v1
kind: Service
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
spec:
  selector: { app.kubernetes.io/name: fluvial-member }
  ports:
    - { name: nodes, port: 7462, targetPort: nodes }
    - { name: webhook, port: 443, targetPort: webhook }
    - { name: s3, port: 7464, targetPort: s3 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: fluvial-member
  namespace: {{ .Release.Namespace | quote }}
  labels: { app.kubernetes.io/name: fluvial-member, app.kubernetes.io/part-of: fluvial }
spec:
  replicas: 1
  # A cluster has only one active agent.
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: fluvial-member }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: fluvial-member
        app.kubernetes.io/part-of: fluvial
        {{- range $key, $value := .Values.podLabels }}
        {{ $key | quote }}: {{ $value | quote }}
        {{- end }}
      # Clouds inject an identity when a pod is created, so a new one must replace the pods.
      annotations:
        fluvial.io/service-account: {{ toJson .Values.serviceAccount.annotations | quote }}
        fluvial.io/proxy: {{ include "fluvial.proxyChecksum" . | quote }}
    spec:
      serviceAccountName: fluvial-member
      priorityClassName: {{ include "fluvial.priorityClass" . | quote }}
      imagePullSecrets: {{ .Values.imagePullSecrets | toJson }}
      nodeSelector: {{ .Values.nodeSelector | toJson }}
      tolerations: {{ include "fluvial.memberTolerations" . }}
      affinity: {{ include "fluvial.memberAffinity" . }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: member
          image: {{ include "fluvial.image" . | quote }}
          args:
            - member
            - run
            - --data-dir=/data
            - --platform=kubernetes
            - --installed
            - --no-cache
            - --listen=[::]:7462
            - --advertise=$(SERVICE):7462
            - --webhook=[::]:7463
            - --s3-listen=0.0.0.0:7464
            - --s3-url
            - {{ .Values.s3Url | quote }}
            - --sidecar-image
            - {{ include "fluvial.image" . | quote }}
            - --metrics-listen=[::]:7465
            - --metrics-token-file=/metrics/token
            - --local
            - {{ .Values.local | quote }}
            - --adopt
            - {{ .Values.adopt | quote }}
{{- if .Values.engines }}
            - --engine-pods
            - {{ toJson .Values.engines | quote }}
            - --engine-priority-class
            - {{ include "fluvial.priorityClass" . | quote }}
            - --engine-pull-secrets
            - {{ toJson .Values.imagePullSecrets | quote }}
{{- end }}
          env:
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: SERVICE, value: fluvial-member.$(NAMESPACE).svc }
            - { name: FLUVIAL_PUBLIC_ADDRESS, value: {{ .Values.publicAddress | quote }} }
            - { name: FLUVIAL_POD_SETTINGS, value: {{ include "fluvial.podSettings" . | quote }} }
            {{- include "fluvial.env" . }}
          ports:
            - { name: nodes, containerPort: 7462 }
            - { name: webhook, containerPort: 7463 }
            - { name: s3, containerPort: 7464 }
            - { name: metrics, containerPort: 7465 }
          readinessProbe:
            tcpSocket: { port: nodes }
            periodSeconds: 2
          resources: {{ include "fluvial.memberResources" . }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: hub-token, mountPath: /var/run/secrets/fluvial-hub, readOnly: true }
            - { name: data, mountPath: /data }
            - { name: temporary, mountPath: /tmp }
            - { name: metrics, mountPath: /metrics, readOnly: true }
            - { name: secrets, mountPath: /run/fluvial }
      volumes:
        # Scrapes are refused until this Secret exists.
        - { name: metrics, secret: { secretName: fluvial-metrics, optional: true } }
        # Proves the cluster to the hub; the API server does not accept it.
        - name: hub-token
          projected: { sources: [serviceAccountToken: { audience: fluvial-hub, expirationSeconds: 600, path: token }] }
        - {{ include "fluvial.dataVolume" . }}
        - { name: temporary, emptyDir: {} }
        # The values of Secrets stay off the node's disk.
        - { name: secrets, emptyDir: { medium: Memory } }
