{{- $replicas := int .Values.replicas }}
{{- if not (has $replicas (list 1 3 5)) }}
{{- fail (printf "replicas is %d; it must be 1, 3 or 5" $replicas) }}
{{- end }}
{{- if and .Values.snapshots.restore (ne $replicas 1) }}
{{- fail "snapshots.restore needs replicas: 1; raise it afterwards" }}
{{- end }}
{{- $peers := printf "%s-peers.%s.svc:7461" .Release.Name .Release.Namespace }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
spec:
  replicas: {{ $replicas }}
  serviceName: {{ print .Release.Name "-peers" | quote }}
  # No hub is ready without a majority, so they must start together. Updates still replace one at a time.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "hub.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "hub.selector" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      serviceAccountName: {{ .Release.Name | quote }}
      {{- include "hub.pod" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels:
                    {{- include "hub.selector" $ | nindent 20 }}
            {{- end }}
      {{- end }}
      containers:
        - name: hub
          {{- include "hub.container" . | nindent 10 }}
          args:
            - hub
            - pod
            - --data-dir=/data/hub
            - --listen=[::]:7461
            - --advertise=$(POD).{{ $peers }}
            - --peers={{ $peers }}
            - --service={{ .Release.Name }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
            - --secret={{ .Release.Name }}-admin
            - --trust-domain={{ .Values.trustDomain }}
            {{- if eq (toString .Values.separateTeams) "false" }}
            - --separate-teams=false
            {{- end }}
            {{- range .Values.publicAddresses }}
            - {{ print "--public-address=" . | quote }}
            {{- end }}
            {{- /* YAML reads an unquoted `off` as false, and a number as a float. */}}
            {{- $limit := .Values.relayLimit }}
            {{- if not (has (toString $limit) (list "" "<nil>" "true")) }}
            {{- $limit = toString (ternary (int64 $limit) $limit (kindIs "float64" $limit)) }}
            {{- /* A hub does not start with a lower limit, and would be restarted for ever. Larger units always suffice. */}}
            {{- $digits := regexFind "^[0-9]+" $limit }}
            {{- $unit := trimPrefix $digits $limit | trimSuffix "/s" | trimSuffix "B" }}
            {{- $factor := get (dict "" 1 "k" 1000 "Ki" 1024 "M" 1000000) $unit | default 1048576 }}
            {{- if and $digits (lt (mulf $digits $factor) 1048576.0) }}
            {{- fail (printf "relayLimit is %s, but must be off, unlimited, or at least 1Mi bytes per second" $limit) }}
            {{- end }}
            - {{ print "--relay-limit=" $limit | quote }}
            {{- end }}
            {{- range $key, $value := .Values.relayLabels }}
            - {{ print "--relay-label=" $key "=" $value | quote }}
            {{- end }}
            {{- range .Values.names }}
            - {{ print "--name=" . | quote }}
            {{- end }}
            {{- with .Values.snapshots.restore }}
            - {{ print "--restore=/snapshots/" . | quote }}
            - --password=file:/password/password
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: https, containerPort: 7461 }
          # There is no liveness probe: a hub exits by itself when it cannot go on, and a restart brings no majority back.
          readinessProbe:
            httpGet: { path: "/readyz?rolling", port: https, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
          # It serves until the Service has stopped sending it connections.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: temporary, mountPath: /tmp }
            {{- if .Values.snapshots.restore }}
            - { name: snapshots, mountPath: /snapshots, readOnly: true }
            - { name: password, mountPath: /password, readOnly: true }
            {{- end }}
      volumes:
        - { name: temporary, emptyDir: {} }
        {{- if .Values.snapshots.restore }}
        {{- include "hub.snapshotVolumes" . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.storage.size | quote }} } }
        {{- if kindIs "string" .Values.storage.className }}
        storageClassName: {{ .Values.storage.className | quote }}
        {{- end }}
{{- if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "hub.selector" . | nindent 6 }}
{{- end }}
