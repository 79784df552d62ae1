{{- $webhook := lookup "admissionregistration.k8s.io/v1" "MutatingWebhookConfiguration" "" "fluvial-pods" }}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/managed-by" "" $webhook) "fluvial" }}
# An agent of an earlier release has taken this object's label from Helm, and Helm 4 would fail on the conflict. This hook only deletes
# the object. The upgrade then creates it again, and the new agent fills it in.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: fluvial-pods
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
