{{- /* deploy/presets/network-policy. daemons.yaml applies its patch of the DaemonSet weaveipam. */}}
{{- include "weaveipam.applyDefaults" . }}
{{- $on := .Values.networkPolicy.enabled }}
{{- include "weaveipam.render" (dict "root" . "on" $on "files" (list "presets/network-policy/rbac.yaml")) }}

{{- /*
Helm would delete the kube-router of 0.13 immediately, whereas the daemons that replace it roll out node by
node. So its objects stay in the release, unchanged, until the operator deletes the DaemonSet.
*/}}
{{- $name := "weaveipam-network-policy" }}
{{- $starts := and .Values.enabled (not .Values.cleanNodes) }}
{{- if and $on $starts (lookup "apps/v1" "DaemonSet" "kube-system" $name) }}
  {{- range $live := list
    (lookup "v1" "ServiceAccount" "kube-system" $name)
    (lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" $name)
    (lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" $name)
    (lookup "apps/v1" "DaemonSet" "kube-system" $name)
  }}
    {{- if eq (include "weaveipam.owner" $live) (print $.Release.Namespace "/" $.Release.Name) }}
      {{- $object := pick $live "apiVersion" "kind" "rules" "roleRef" "subjects" "spec" }}
      {{- $_ := set $object "metadata" (pick $live.metadata "name" "namespace" "labels") }}
      {{- /* Otherwise Flux would recreate what the operator has deleted. */}}
      {{- $annotations := dict "helm.toolkit.fluxcd.io/driftDetection" "disabled" }}
      {{- $_ := set $object.metadata "annotations" $annotations }}
      {{- print "\n---\n" (toYaml $object) "\n" }}
    {{- end }}
  {{- end }}
{{- end }}
