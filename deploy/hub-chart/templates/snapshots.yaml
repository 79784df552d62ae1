{{- if and (or .Values.snapshots.claim .Values.snapshots.passwordSecret) (not .Values.snapshots.restore) }}
{{- if lt (int .Values.snapshots.keep) 1 }}
{{- fail (printf "snapshots.keep is %v; it must be at least 1" .Values.snapshots.keep) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "hub.metadata" (list $ "-snapshot") | nindent 2 }}
spec:
  schedule: {{ .Values.snapshots.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            app.kubernetes.io/name: fluvial-hub-snapshot
            app.kubernetes.io/instance: {{ .Release.Name | quote }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- include "hub.pod" . | nindent 10 }}
          affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
          containers:
            - name: snapshot
              {{- include "hub.container" . | nindent 14 }}
              args:
                - --kubeconfig=/admin/in-cluster.kubeconfig
                - hub
                - snapshot
                - save
                - /snapshots
                - --keep={{ int .Values.snapshots.keep }}
                - --password=file:/password/password
              # Deriving the key takes most of the memory.
              resources: {{ .Values.snapshots.resources | default (dict "requests" (dict "cpu" "100m" "memory" "256Mi")) | toJson }}
              env: {{ toJson .Values.env }}
              volumeMounts:
                - { name: admin, mountPath: /admin, readOnly: true }
                - { name: snapshots, mountPath: /snapshots }
                - { name: password, mountPath: /password, readOnly: true }
          volumes:
            - { name: admin, secret: { secretName: {{ print .Release.Name "-admin" | quote }} } }
            {{- include "hub.snapshotVolumes" . | nindent 12 }}
{{- end }}
