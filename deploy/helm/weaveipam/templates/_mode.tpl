{{/*
The kind of install that the values select:

  pod-network       deploy/kubernetes
  add-on            deploy/addon: the same daemons and controller, beside another pod network
  controller-only   deploy/management
*/}}
{{- define "weaveipam.mode" }}
  {{- with .Values }}
    {{- if .podNetwork.enabled }}pod-network
    {{- else if or
      .services.enabled .secondaryNetworks.enabled .netbox.enabled .grpc.enabled .monitoring.enabled }}add-on
    {{- else }}controller-only
    {{- end }}
  {{- end }}
{{- end }}

{{/* The kind of an existing install, derived from its controller's pod spec. */}}
{{- define "weaveipam.installedMode" }}
  {{- if not .hostNetwork }}controller-only
  {{- else if has "--no-pod-network" (first .containers).args }}add-on
  {{- else }}pod-network
  {{- end }}
{{- end }}
