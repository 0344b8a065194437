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

{{/*
Fails if an upgrade would leave policies to the kube-router in K3s without asking.

0.13.0 needed networkPolicy.enabled=false there, so that stored value is not a decision against our enforcer.
*/}}
{{- define "weaveipam.checkBundledEnforcer" }}
  {{- $role := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "weaveipam" }}
  {{- $predatesEnforcer := and $role (not (contains "weaveipam-enforce" (toJson $role.rules))) }}
  {{- if and $predatesEnforcer (not (include "weaveipam.otherEnforcer" .)) }}
    {{- with include "weaveipam.k3sEnforcer" . }}
      {{- fail (print
        "networkPolicy.enabled is false, and K3s enforces NetworkPolicies with kube-router, because " .
        " runs without --disable-network-policy. kube-router allows traffic that policies deny, and this "
        "release no longer blocks an IP family that it misses. To enforce policies with weaveipam, set "
        "networkPolicy.enabled=true. To rely on K3s, first run\n"
        "  kubectl -n kube-system annotate daemonset weaveipam weaveipam.io/policies-enforced-by=k3s") }}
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
