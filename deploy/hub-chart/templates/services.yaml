# For agents and users: the hubs that know a leader.
apiVersion: v1
kind: Service
metadata:
  {{- include "hub.metadata" (list $ "") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "hub.selector" . | nindent 4 }}
  ports:
    - name: https
      port: {{ .Values.service.port }}
      targetPort: https
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
# For the hubs themselves, which must find each other before any is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "hub.metadata" (list $ "-peers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "hub.selector" . | nindent 4 }}
  ports:
    - { name: https, port: 7461, targetPort: https }
