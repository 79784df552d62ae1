# The node agent: each node's cache, and the mounts for its pods.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: fluvial-node
  namespace: {{ .Release.Namespace | quote }}
  annotations: {{ .Values.serviceAccount.annotations | toJson }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: fluvial-node
  namespace: {{ .Release.Namespace | quote }}
  labels: { app.kubernetes.io/name: fluvial-node, app.kubernetes.io/part-of: fluvial }
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: fluvial-node }
  updateStrategy:
    rollingUpdate: { maxUnavailable: 10% }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: fluvial-node
        app.kubernetes.io/part-of: fluvial
        {{- range $key, $value := .Values.podLabels }}
        {{ $key | quote }}: {{ $value | quote }}
        {{- end }}
      # Clouds inject an identity when a pod is created, so a new one must replace the pods.
      annotations:
        fluvial.io/service-account: {{ toJson .Values.serviceAccount.annotations | quote }}
        fluvial.io/proxy: {{ include "fluvial.proxyChecksum" . | quote }}
    spec:
      serviceAccountName: fluvial-node
      priorityClassName: {{ include "fluvial.priorityClass" . | quote }}
      imagePullSecrets: {{ .Values.imagePullSecrets | toJson }}
      # Its only token is for the cluster's agent, not for the API server.
      automountServiceAccountToken: false
      nodeSelector: {{ (.Values.node).nodeSelector | toJson }}
      tolerations: {{ include "fluvial.nodeTolerations" . }}
      affinity: {{ include "fluvial.nodeAffinity" . }}
      # Mount processes outlive the container, so a restart does not interrupt readers.
      hostPID: true
      containers:
        - name: node
          image: {{ include "fluvial.image" . | quote }}
          args:
            - node
            - run
            - --data-dir
            - {{ .Values.folder | quote }}
            - --tier
            - {{ .Values.tier | quote }}
            - --kubelet
            - {{ .Values.kubelet | quote }}
            - --pod-identity=/given
{{- if .Values.engines }}
            - --engine-pods-host=$(HOST)
{{- end }}
            - --node-name=$(NODE)
            - --listen=[::]:7462
            - --advertise=$(ADDRESS):7462
            - --control-groups=/groups
            - --metrics-listen=[::]:7465
            - --metrics-token-file=/metrics/token
            - --local
            - {{ .Values.local | quote }}
          env:
            - { name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
{{- if .Values.engines }}
            - { name: HOST, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
{{- end }}
            - { name: ADDRESS, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            {{- include "fluvial.env" . }}
          ports:
            - { name: nodes, containerPort: 7462 }
            - { name: metrics, containerPort: 7465 }
          readinessProbe:
            tcpSocket: { port: nodes }
            periodSeconds: 2
          resources: {{ include "fluvial.nodeResources" . }}
          securityContext:
            # Bidirectional mount propagation requires a privileged container.
            privileged: true
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: folder
              mountPath: {{ .Values.folder | quote }}
{{- if .Values.engines }}
              # A private mount would keep copies of the engines' mounts, and a bidirectional one would leak `local` to the node.
              mountPropagation: HostToContainer
            - { name: engines, mountPath: {{ print .Values.folder "/engines" | quote }}, mountPropagation: Bidirectional }
{{- end }}
            - { name: kubelet, mountPath: {{ .Values.kubelet | quote }}, mountPropagation: Bidirectional }
            - { name: groups, mountPath: /groups }
            - { name: given, mountPath: /given, readOnly: true }
            - { name: local, mountPath: {{ .Values.local | quote }}, readOnly: true, mountPropagation: HostToContainer }
            - { name: metrics, mountPath: /metrics, readOnly: true }
            - { name: secrets, mountPath: /run/fluvial }
      volumes:
        # Scrapes are refused until this Secret exists.
        - { name: metrics, secret: { secretName: fluvial-metrics, optional: true } }
        - { name: folder, hostPath: { path: {{ .Values.folder | quote }}, type: DirectoryOrCreate } }
        - { name: kubelet, hostPath: { path: {{ .Values.kubelet | quote }}, type: Directory } }
        - { name: local, hostPath: { path: {{ .Values.local | quote }}, type: DirectoryOrCreate } }
        # The values of Secrets stay in the node's memory, for the next pod.
        - { name: secrets, hostPath: { path: /run/fluvial, type: DirectoryOrCreate } }
        - { name: groups, hostPath: { path: /sys/fs/cgroup, type: Directory } }
{{- if .Values.engines }}
        - { name: engines, hostPath: { path: {{ print .Values.folder "/engines" | quote }}, type: DirectoryOrCreate } }
{{- end }}
        - name: given
          projected:
            sources:
              - serviceAccountToken: { audience: fluvial.io, expirationSeconds: 600, path: token }
              - configMap:
                  name: fluvial-member
                  items:
                    - { key: member, path: member }
                    - { key: cluster, path: cluster }
                    - { key: trust-domain, path: trust-domain }
                    - { key: ca.pem, path: ca.pem }
