{{/* `fluvial member manifest` computes the same for the values that it has flags for. A release that reuses old values lacks the newer ones. */}}

{{/* An affinity whose required terms also have these requirements: (list AFFINITY REQUIREMENTS). */}}
{{- define "fluvial.requiring" -}}
{{- $affinity := deepCopy (first . | default dict) -}}
{{- $nodes := $affinity.nodeAffinity | default dict -}}
{{- $terms := list -}}
{{- range dig "requiredDuringSchedulingIgnoredDuringExecution" "nodeSelectorTerms" list $nodes | default (list dict) -}}
{{- $terms = append $terms (set . "matchExpressions" (concat (.matchExpressions | default list) (last $))) -}}
{{- end -}}
{{- $_ := set $nodes "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) -}}
{{- set $affinity "nodeAffinity" $nodes | toJson -}}
{{- end }}

{{/* The requirements for nodes that can run the image. */}}
{{- define "fluvial.platform" -}}
{{- $rules := list (dict "key" "kubernetes.io/os" "operator" "In" "values" (list "linux")) -}}
{{- with .Values.architectures -}}
{{- $rules = append $rules (dict "key" "kubernetes.io/arch" "operator" "In" "values" .) -}}
{{- end -}}
{{- toJson $rules -}}
{{- end }}

{{- define "fluvial.memberAffinity" -}}
{{- include "fluvial.requiring" (list .Values.affinity (include "fluvial.platform" . | fromJsonArray)) -}}
{{- end }}

{{/* Node agents skip nodes that are virtual or forbid privileged pods. */}}
{{- define "fluvial.nodeAffinity" -}}
{{- $rules := include "fluvial.platform" . | fromJsonArray -}}
{{- range list (list "type" "virtual-kubelet") (list "eks.amazonaws.com/compute-type" "fargate") (list "fluvial.io/agent" "none") -}}
{{- $rules = append $rules (dict "key" (first .) "operator" "NotIn" "values" (rest .)) -}}
{{- end -}}
{{- include "fluvial.requiring" (list (.Values.node).affinity $rules) -}}
{{- end }}

{{/* A cluster has one agent, so it leaves a dead node after 30 s instead of Kubernetes' 5 minutes. */}}
{{- define "fluvial.memberTolerations" -}}
{{- $all := .Values.tolerations | default list -}}
{{- range list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
{{- if not (contains . (toJson $all)) -}}
{{- $all = append $all (dict "key" . "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30) -}}
{{- end -}}
{{- end -}}
{{- toJson $all -}}
{{- end }}

{{- define "fluvial.nodeTolerations" -}}
{{- (.Values.node).tolerations | default (list (dict "operator" "Exists")) | toJson -}}
{{- end }}

{{- define "fluvial.memberResources" -}}
{{- $requests := dict "cpu" (toString .Values.cpuRequest) "memory" (toString .Values.memoryRequest) -}}
{{- $all := deepCopy (dict "requests" $requests "limits" (.Values.limits | default dict)) -}}
{{- mergeOverwrite $all (.Values.resources | default dict) | toJson -}}
{{- end }}

{{- define "fluvial.nodeResources" -}}
{{- mergeOverwrite (include "fluvial.memberResources" . | fromJson) ((.Values.node).resources | default dict) | toJson -}}
{{- end }}

{{- define "fluvial.priorityClass" -}}
{{- .Values.priorityClassName | default .Values.priorityClass -}}
{{- end }}

{{/* The further items of a container's `env`. */}}
{{- define "fluvial.env" -}}
{{- $all := list -}}
{{- if .Values.httpsProxy -}}
{{- $all = append $all (dict "name" "HTTPS_PROXY" "valueFrom" (dict "secretKeyRef" (dict "name" "fluvial-proxy" "key" "url"))) -}}
{{- $direct := concat (list "localhost" ".svc" ".cluster.local" "169.254.0.0/16" "metadata.google.internal") (compact (list .Values.noProxy)) -}}
{{- $all = append $all (dict "name" "NO_PROXY" "value" (join "," $direct)) -}}
{{- end -}}
{{- range concat $all (.Values.env | default list) }}
            - {{ toJson . }}
{{- end -}}
{{- end }}

{{/* Changes with the proxy, so that the pods are replaced. It is too short to give a password away. */}}
{{- define "fluvial.proxyChecksum" -}}
{{- .Values.httpsProxy | default "" | sha256sum | trunc 4 -}}
{{- end }}

{{/* What the cluster's agent must know to place and configure the pods and containers that it adds. */}}
{{- define "fluvial.podSettings" -}}
{{- $agents := dict "affinity" (include "fluvial.nodeAffinity" . | fromJson) "nodeSelector" ((.Values.node).nodeSelector | default dict) -}}
{{- dict "architectures" .Values.architectures "helperPods" .Values.helperPods "nodeAgents" $agents | toJson -}}
{{- end }}
