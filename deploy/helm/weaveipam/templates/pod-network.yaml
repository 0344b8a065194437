{{- /* deploy/kubernetes, with deploy/presets. */}}
{{- $network := .Values.podNetwork }}
{{- $files := list }}
{{- range list "objects" "rbac" "config" "cluster" "service" "daemonset" "controller" }}
  {{- $files = append $files (print "kubernetes/" . ".yaml") }}
{{- end }}
{{- $patches := list (include "weaveipam.controllerPatch" .) }}
{{- $config := get (.Files.Get "manifests/kubernetes/config.yaml" | fromYaml).data "config.toml" }}

{{- with .Values.distribution | replace "rke2" "k3s" }}
  {{- $config = $.Files.Get (print "manifests/presets/" . "/config.toml") }}
  {{- with $.Files.Get (print "manifests/presets/" . "/directories.yaml") }}
    {{- $patches = append $patches . }}
  {{- end }}
  {{- if eq . "openshift" }}{{ $files = append $files "presets/openshift/permission.yaml" }}{{ end }}
{{- end }}
{{- if $network.ownKeys }}
  {{- $patches = append $patches (.Files.Get "manifests/presets/keys/keys.yaml") }}
{{- end }}
{{- if .Values.monitoring.enabled }}
  {{- $patches = append $patches (.Files.Get "manifests/presets/monitoring/metrics.yaml") }}
{{- end }}

{{- with $network.ranges }}
  {{- $config = regexReplaceAllLiteral "(?m)^ranges = .*$" $config (print "ranges = " (toJson .)) }}
{{- end }}
{{- $config = $network.config | default $config }}
{{- $patches = append $patches (include "weaveipam.configPatch" $config) }}
{{- $patches = append $patches (include "weaveipam.restartPatch" $config) }}

{{- include "weaveipam.render" (dict "root" . "on" $network.enabled "files" $files "patches" $patches) }}

{{- define "weaveipam.configPatch" }}
kind: ConfigMap
metadata:
  name: weaveipam
data:
  config.toml: {{ toJson . }}
{{- end }}

{{- /* Most settings count when a daemon starts, so a changed configuration restarts the pods. */}}
{{- define "weaveipam.restartPatch" }}
kind: DaemonSet
metadata:
  name: weaveipam
spec:
  template:
    metadata:
      annotations:
        checksum/config: {{ sha256sum . | quote }}
{{- end }}
