{{- if .Values.httpsProxy }}
# The proxy's URL may have a password. Every node may read this Secret, so it is not the agent's own.
apiVersion: v1
kind: Secret
metadata: { name: fluvial-proxy, namespace: {{ .Release.Namespace | quote }} }
stringData: { url: {{ .Values.httpsProxy | quote }} }
{{- end }}
