{{- /* deploy/services and deploy/bgp. */}}
{{- include "weaveipam.applyDefaults" . }}
{{- include "weaveipam.render" (dict
  "root" .
  "on" .Values.services.enabled
  "files" (list "services/controller-rights.yaml" "services/node-rights.yaml")
  "patches" (list (include "weaveipam.servicesPatch" .))) }}
{{- include "weaveipam.render" (dict
  "root" . "on" .Values.services.groups "files" (list "services/definitions.yaml")) }}
{{- $patches := list }}
{{- range $kind := list "Role" "RoleBinding" }}
  {{- range list "weaveipam-bgp" "weaveipam-bgp-cleanup" }}
    {{- $about := dict "name" . "namespace" $.Values.services.bgp.namespace }}
    {{- $patches = append $patches (toYaml (dict "kind" $kind "metadata" $about)) }}
  {{- end }}
{{- end }}
{{- include "weaveipam.render" (dict
  "root" . "on" .Values.services.bgp.enabled "files" (list "bgp/rights.yaml") "patches" $patches) }}

{{- define "weaveipam.servicesPatch" }}
kind: ConfigMap
metadata:
  name: weaveipam-services
{{- $settings := deepCopy .Values.services.settings }}
{{- if ne .Values.services.bgp.namespace "frr-k8s-system" }}
  {{- $_ := set $settings "frr-k8s-namespace" .Values.services.bgp.namespace }}
{{- end }}
{{- with $settings }}
data: {{ toJson . }}
{{- end }}
{{- end }}
