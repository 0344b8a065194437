{{- /* deploy/kubernetes, with deploy/presets and deploy/addon. */}}
{{- include "weaveipam.applyDefaults" . }}
{{- $network := .Values.podNetwork }}
{{- $mode := include "weaveipam.mode" . }}
{{- $files := list }}
{{- range list "objects" "rbac" "config" "cluster" "service" "daemonset" "controller" }}
  {{- $files = append $files (print "kubernetes/" . ".yaml") }}
{{- end }}
{{- $patches := list (include "weaveipam.controllerPatch" .) }}

{{- with .Values.distribution }}
  {{- with $.Files.Get (print "manifests/presets/" . "/directories.yaml") }}
    {{- $patches = append $patches . }}
  {{- end }}
  {{- if eq . "openshift" }}
    {{- $files = append $files "presets/openshift/permission.yaml" }}
    {{- $patches = append $patches ($.Files.Get "manifests/presets/openshift/ports.yaml") }}
  {{- end }}
{{- end }}
{{- if $network.ownKeys }}
  {{- $patches = append $patches (.Files.Get "manifests/presets/keys/keys.yaml") }}
{{- end }}
{{- if .Values.monitoring.enabled }}
  {{- $patches = append $patches (.Files.Get "manifests/presets/monitoring/metrics.yaml") }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
  {{- $patches = append $patches (.Files.Get "manifests/presets/network-policy/enforced-by.yaml") }}
{{- end }}
{{- if $network.migration }}
  {{- $patches = append $patches (.Files.Get "manifests/presets/migration/daemonset.yaml") }}
{{- end }}
{{- range list "weaveipam.portsPatch" "weaveipam.peersPatch" }}
  {{- $patches = append $patches (include . $) }}
{{- end }}
{{- if ne (int .Values.ports.controller) 6786 }}
  {{- $patches = append $patches (include "weaveipam.controllerPortPatch" .) }}
{{- end }}

{{- $config := include "weaveipam.config" . }}
{{- $patches = append $patches (include "weaveipam.configPatch" $config) }}
{{- $patches = append $patches (include "weaveipam.daemonPatch" (dict "config" $config "network" $network)) }}
{{- if include "weaveipam.hasTLS" . }}
  {{- $patches = append $patches (include "weaveipam.tlsPatch" .) }}
{{- end }}

{{- if eq $mode "add-on" }}
  {{- $patches = concat $patches (list
    (.Files.Get "manifests/addon/no-pod-network/daemonset.yaml")
    (.Files.Get "manifests/addon/no-pod-network/controller.yaml")
    (include "weaveipam.withoutRules" (list "ClusterRole" "weaveipam" "networkpolicies"))
    (include "weaveipam.withoutRules" (list
      "ClusterRole" "weaveipam-controller" "networkpolicies" "nodes/status"))
    (include "weaveipam.withoutRules" (list "Role" "weaveipam-controller" "pods"))) }}
  {{- if not .Values.secondaryNetworks.enabled }}
    {{- $patches = concat $patches (list
      (.Files.Get "manifests/addon/no-cni/daemonset.yaml")
      (include "weaveipam.withoutRules" (list "ClusterRole" "weaveipam" "ipamclaims" "ipamclaims/status"))) }}
  {{- end }}
  {{- /* The upgrade that disables Services keeps `routes`, which must remove their addresses and rules. */}}
  {{- if not (or .Values.services.enabled (lookup "v1" "ConfigMap" "kube-system" "weaveipam-services")) }}
    {{- $patches = append $patches (.Files.Get "manifests/addon/no-routes/daemonset.yaml") }}
  {{- end }}
{{- end }}
{{- if .Values.secondaryNetworks.replaceWhereabouts }}
  {{- $patches = append $patches (include "weaveipam.whereaboutsPatch" .) }}
{{- end }}

{{- include "weaveipam.render" (dict
  "root" . "on" (ne $mode "controller-only") "files" $files "patches" $patches) }}

{{- /* A patch that removes RBAC rules: (list KIND NAME RESOURCE...). */}}
{{- define "weaveipam.withoutRules" }}
kind: {{ index . 0 }}
metadata:
  name: {{ index . 1 }}
rules:
  {{- range slice . 2 }}
  - {resources: [{{ . }}], $patch: delete}
  {{- end }}
{{- end }}

{{- define "weaveipam.tlsPatch" }}
kind: DaemonSet
metadata:
  name: weaveipam
spec:
  template:
    {{- if .Values.monitoring.enabled }}
    metadata:
      annotations:
        prometheus.io/scheme: https
    {{- end }}
    spec:
      containers:
        - name: weaveipam
          startupProbe: {httpGet: {scheme: HTTPS}}
          livenessProbe: {httpGet: {scheme: HTTPS}}
          readinessProbe: {httpGet: {scheme: HTTPS}}
{{- end }}

{{- define "weaveipam.whereaboutsPatch" }}
kind: DaemonSet
metadata:
  name: weaveipam
spec:
  template:
    spec:
      initContainers:
        - name: cni-install
          args: [--replace-whereabouts]
{{- end }}

{{- define "weaveipam.configPatch" }}
kind: ConfigMap
metadata:
  name: weaveipam
data:
  config.toml: {{ toJson . }}
{{- end }}

{{- /* Daemons read most settings when they start. The controller applies the pools, with no restart. */}}
{{- define "weaveipam.daemonPatch" }}
kind: DaemonSet
metadata:
  name: weaveipam
spec:
  template:
    metadata:
      annotations:
        checksum/config: {{ omit (fromToml .config) "pool" | toJson | sha256sum | quote }}
    spec:
      volumes:
        {{- with .network.cniBinDir }}
        - {name: cni-bin, hostPath: {path: {{ toJson . }}}}
        {{- end }}
        {{- with .network.cniConfDir }}
        - {name: cni-conf, hostPath: {path: {{ toJson . }}}}
        {{- end }}
{{- end }}
