{{- if .Values.networkPolicy }}
# Admits only the agents' own ports, also where other policies deny everything. Callers may be in any namespace or cluster, and
# prove themselves with certificates, keys or tokens. The agents connect to hubs, the API server and any source.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: fluvial-member, namespace: {{ .Release.Namespace | quote }} }
spec:
  podSelector:
    matchExpressions:
      - { key: app.kubernetes.io/name, operator: In, values: [fluvial-member, fluvial-node] }
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [port: 7462, port: 7463, port: 7464, port: 7465]
  egress: [{}]
{{- end }}
