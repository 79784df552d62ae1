{{- if .Values.networkPolicy }}
# Admits only the hubs' port, also where other policies deny everything. Hubs connect to each other, the API server, identity
# providers and collectors.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/instance: {{ .Release.Name | quote }} }
    matchExpressions:
      - { key: app.kubernetes.io/name, operator: In, values: [fluvial-hub, fluvial-hub-snapshot] }
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [port: 7461]
  egress: [{}]
{{- end }}
