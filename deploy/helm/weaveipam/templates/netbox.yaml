{{- /* deploy/netbox. */}}
{{- $on := .Values.netbox.enabled }}
{{- include "weaveipam.render" (dict
  "root" .
  "on" $on
  "files" (list "netbox/deployment.yaml")
  "patches" (list (include "weaveipam.netboxPatch" .))) }}
{{- include "weaveipam.object" (dict
  "root" . "on" $on "object" (include "weaveipam.netboxConfig" . | fromYaml)) }}

{{- define "weaveipam.netboxPatch" }}
kind: Deployment
metadata:
  name: weaveipam-netbox
spec:
  template:
    metadata:
      annotations:
        checksum/config: {{ sha256sum .Values.netbox.config | quote }}
    spec:
      dnsPolicy: {{ .Values.netbox.dnsPolicy }}
{{- end }}

{{- define "weaveipam.netboxConfig" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-netbox
data:
  netbox.toml: {{ toJson .Values.netbox.config }}
{{- end }}
