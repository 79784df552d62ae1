{{- if .Values.publicAddress }}
# Lets the agents of other clusters connect directly. They prove themselves with certificates, so TLS must pass through.
apiVersion: v1
kind: Service
metadata:
  name: fluvial-member-public
  namespace: {{ .Release.Namespace | quote }}
  annotations: {{ default dict .Values.publicAnnotations | toJson }}
spec:
  type: LoadBalancer
  selector: { app.kubernetes.io/name: fluvial-member }
  ports:
    - { name: agents, port: {{ last (splitList ":" .Values.publicAddress) }}, targetPort: nodes }
{{- end }}
