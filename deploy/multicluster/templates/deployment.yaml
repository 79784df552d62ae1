{{- if not (or .Values.dispatcher.enabled .Values.profiles.publish .Values.profiles.import) }}
{{- fail "there is nothing to do: set dispatcher.enabled, profiles.publish or profiles.import" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata: { name: {{ .Release.Name | quote }}, namespace: {{ .Release.Namespace | quote }} }
spec:
  replicas: 1
  selector:
    matchLabels: { app.kubernetes.io/name: fluvial-multicluster, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
  template:
    metadata:
      labels: { app.kubernetes.io/name: fluvial-multicluster, app.kubernetes.io/instance: {{ .Release.Name | quote }} }
    spec:
      serviceAccountName: {{ .Release.Name | quote }}
      imagePullSecrets: {{ .Values.imagePullSecrets | toJson }}
      nodeSelector: {{ merge (deepCopy (.Values.nodeSelector | default dict)) (dict "kubernetes.io/os" "linux") | toJson }}
      tolerations: {{ .Values.tolerations | toJson }}
      affinity: {{ .Values.affinity | toJson }}
      priorityClassName: {{ .Values.priorityClassName | default "" | quote }}
      securityContext:
        runAsNonRoot: true
        {{- /* OpenShift refuses these IDs, and assigns some from the namespace's range. */}}
        {{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: multicluster
          image: {{ include "multicluster.image" . | quote }}
          args:
            - multicluster
            - --kubeconfig=/hub/kubeconfig
            - {{ print "--interval=" .Values.interval | quote }}
            {{- if .Values.dispatcher.enabled }}
            - --dispatch
            - {{ print "--widen-after=" .Values.dispatcher.widenAfter | quote }}
            {{- if .Values.dispatcher.place }}
            - --place
            {{- end }}
            {{- end }}
            - {{ print "--manager=" .Values.profiles.manager | quote }}
            {{- with .Values.profiles.publish }}
            - {{ print "--publish-profiles=" . | quote }}
            {{- end }}
            {{- with .Values.profiles.import }}
            - {{ print "--import-profiles=" (join "," .) | quote }}
            {{- with $.Values.profiles.importSelector }}
            - {{ print "--import-selector=" . | quote }}
            {{- end }}
            {{- end }}
          env:
            {{- if not (contains "\"RUST_LOG\"" (toJson .Values.env)) }}
            - { name: RUST_LOG, value: "warn,kube_client=off,fluvial_cli_member=info" }
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          resources: {{ .Values.resources | toJson }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: hub, mountPath: /hub, readOnly: true }
      volumes:
        - { name: hub, secret: { secretName: {{ .Values.hubSecret | quote }} } }
