{{/* Fails if the distribution's own pod network still runs, and would collide with a new installation. */}}
{{- define "weaveipam.checkBundledNetwork" }}
  {{- $network := .Values.podNetwork }}
  {{- $bundled := dict
    "microk8s" (list "calico-node" "Calico")
    "rke2" (list "rke2-canal" "Canal")
    "talos" (list "kube-flannel" "Flannel")
  }}
  {{- with and (not (or $network.ranges $network.config)) (get $bundled .Values.distribution) }}
    {{- if lookup "apps/v1" "DaemonSet" "kube-system" (first .) }}
      {{- fail (print
        (last .) " still runs, and would allocate the same addresses as weaveipam. Remove it as "
        "docs/kubernetes/distributions.md describes, or choose other addresses in podNetwork.ranges") }}
    {{- end }}
  {{- end }}
  {{- if not (or $network.migration $network.cniConfDir) }}
    {{- with include "weaveipam.k3sServerWithout" (list . `-flannel-backend",\s*"none"`) }}
      {{- fail (print
        "K3s still runs Flannel on " . ". To keep Flannel, add --set podNetwork.enabled=false. "
        "To replace it, follow docs/kubernetes/k3s.md") }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Fails if our kube-router would start beside that of K3s, whose iptables chains have the same names. */}}
{{- define "weaveipam.checkBundledEnforcer" }}
  {{- with include "weaveipam.k3sEnforcer" . }}
    {{- if not (lookup "apps/v1" "DaemonSet" "kube-system" "weaveipam-network-policy") }}
      {{- fail (print
        "K3s already enforces NetworkPolicies, because " . " runs without --disable-network-policy. "
        "Omit networkPolicy.enabled") }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The name of a K3s server that makes all nodes run K3s's own enforcer, if there is one. */}}
{{- define "weaveipam.k3sEnforcer" }}
  {{- include "weaveipam.k3sServerWithout" (list . `-disable-network-policy"(\]|,\s*"[^f])`) }}
{{- end }}

{{/* The name of a K3s server whose JSON list of flags lacks a pattern: (list CONTEXT PATTERN). */}}
{{- define "weaveipam.k3sServerWithout" }}
  {{- $context := first . }}
  {{- $pattern := last . }}
  {{- $found := "" }}
  {{- if contains "k3s" (print $context.Values.distribution $context.Capabilities.KubeVersion.Version) }}
    {{- range (lookup "v1" "Node" "" "").items }}
      {{- $flags := get (.metadata.annotations | default dict) "k3s.io/node-args" }}
      {{- if and (contains `"server"` $flags) (not (regexMatch $pattern $flags)) }}
        {{- $found = .metadata.name }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- $found }}
{{- end }}
