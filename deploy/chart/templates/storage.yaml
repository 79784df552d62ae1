{{- if (default dict .Values.storage).size }}
# Keeps the agent's journals and listings when its pod is replaced.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: {{ .Values.storage.size | quote }} } }
  {{- if kindIs "string" .Values.storage.className }}
  storageClassName: {{ .Values.storage.className | quote }}
  {{- end }}
{{- end }}
