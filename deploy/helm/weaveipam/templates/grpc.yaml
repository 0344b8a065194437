{{- /* deploy/grpc, or deploy/addon/grpc beside another pod network. */}}
{{- include "weaveipam.applyDefaults" . }}
{{- $patch := include "weaveipam.grpcPatch" . }}
{{- if not .Values.podNetwork.enabled }}
  {{- $policy := .Files.Get "manifests/addon/grpc/network-policy.yaml" | fromYaml }}
  {{- $clients := (first (first $policy.spec.ingress).from).namespaceSelector }}
  {{- $_ := set (first $clients.matchExpressions) "values" .Values.grpc.namespaces }}
  {{- include "weaveipam.object" (dict "root" . "on" .Values.grpc.enabled "object" $policy) }}
{{- end }}
{{- include "weaveipam.render" (dict
  "root" . "on" .Values.grpc.enabled "files" (list "grpc/server.yaml") "patches" (list $patch)) }}

{{- define "weaveipam.grpcPatch" }}
kind: Deployment
metadata:
  name: weaveipam-grpc
spec:
  template:
    spec:
      containers:
        - name: grpc
          args:
            {{- range .Values.grpc.namespaces }}
            - --nephio-namespace={{ . }}
            {{- end }}
{{- end }}
