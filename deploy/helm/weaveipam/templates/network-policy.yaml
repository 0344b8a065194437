{{- /* deploy/presets/network-policy. daemons.yaml applies its patch of the DaemonSet weaveipam. */}}
{{- include "weaveipam.applyDefaults" . }}
{{- $patches := list (include "weaveipam.enforcerPatch" .) }}
{{- if .Values.podNetwork.migration }}
  {{- /* Limits the enforcer to nodes with the label weaveipam.io/pod-network=true. */}}
  {{- $patches = append $patches (.Files.Get "manifests/presets/migration/enforcer.yaml") }}
{{- end }}
{{- include "weaveipam.render" (dict
  "root" .
  "on" .Values.networkPolicy.enabled
  "files" (list "presets/network-policy/kube-router.yaml")
  "patches" $patches) }}

{{- define "weaveipam.enforcerPatch" }}
kind: DaemonSet
metadata:
  name: weaveipam-network-policy
spec:
  template:
    spec:
      containers:
        - name: kube-router
          {{- with .Values.networkPolicy.image }}
          image: {{ toJson . }}
          {{- end }}
{{- end }}
