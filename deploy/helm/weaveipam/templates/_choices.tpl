{{/*
Decides podNetwork.enabled and networkPolicy.enabled if the user has not set them.

A wrong guess could start a second pod network, or put dormant policies into effect. So a value that the
cluster does not make evident gets an error in .Values.undecided, with which validate.yaml fails last.
*/}}
{{- define "weaveipam.decide" }}
  {{- $values := .Values }}
  {{- if not (hasKey $values "undecided") }}
    {{- $_ := set $values "undecided" list }}
    {{- $starts := and $values.enabled (not $values.cleanNodes) }}
    {{- if kindIs "invalid" $values.podNetwork.enabled }}
      {{- $_ := set $values.podNetwork "enabled" true }}
      {{- if $starts }}{{ include "weaveipam.checkPodNetworkChosen" . }}{{ end }}
    {{- end }}
    {{- if kindIs "invalid" $values.networkPolicy.enabled }}
      {{- $_ := set $values.networkPolicy "enabled" false }}
      {{- if and $starts $values.podNetwork.enabled }}{{ include "weaveipam.decideEnforcer" . }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Adds an error unless weaveipam already runs, another value needs the pod network, or there is none. */}}
{{- define "weaveipam.checkPodNetworkChosen" }}
  {{- $chosen := or .Release.IsUpgrade .Values.networkPolicy.enabled (include "weaveipam.isInstalled" .) }}
  {{- range pick .Values.podNetwork "ranges" "ipv6Ranges" "mode" "mtu" "migration" }}
    {{- $chosen = or $chosen . }}
  {{- end }}
  {{- if not $chosen }}
    {{- $why := "Helm cannot read the cluster, which may already have a pod network" }}
    {{- if include "weaveipam.canRead" . }}{{ $why = include "weaveipam.otherNetwork" . }}{{ end }}
    {{- with $why }}
      {{- $_ := set $.Values "undecided" (append $.Values.undecided (print
        . ". To keep that network, set podNetwork.enabled=false. "
        "To install weaveipam as the pod network, set podNetwork.enabled=true")) }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Enables the enforcer for a new pod network, keeps an installed one, or adds an error. */}}
{{- define "weaveipam.decideEnforcer" }}
  {{- $binding := lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" "weaveipam-enforce" }}
  {{- $kubeRouter := lookup "apps/v1" "DaemonSet" "kube-system" "weaveipam-network-policy" }}
  {{- $why := "" }}
  {{- if not (include "weaveipam.canRead" .) }}
    {{- $why = "Helm cannot read the cluster, so it cannot tell whether NetworkPolicies are in force" }}
  {{- else if or $binding $kubeRouter }}
    {{- $_ := set .Values.networkPolicy "enabled" true }}
  {{- else if include "weaveipam.otherEnforcer" . }}
    {{- /* Another program enforces the policies. */}}
  {{- else if include "weaveipam.k3sEnforcer" . }}
    {{- /* The policies are already in force. */}}
    {{- $_ := set .Values.networkPolicy "enabled" true }}
  {{- else if .Values.podNetwork.migration }}
    {{- $why = print
      "a migration must keep NetworkPolicies as they are. Calico, Canal and Weave Net enforce them, and "
      "Flannel does not" }}
  {{- else if include "weaveipam.isInstalled" . }}
    {{- $why = "this cluster has no enforcer, so its NetworkPolicies have had no effect" }}
  {{- else if and (include "weaveipam.otherNetwork" .) (include "weaveipam.hasPolicies" .) }}
    {{- $why = "this cluster has had a pod network, in which its NetworkPolicies may have had no effect" }}
  {{- else }}
    {{- $_ := set .Values.networkPolicy "enabled" true }}
  {{- end }}
  {{- with $why }}
    {{- $_ := set $.Values "undecided" (append $.Values.undecided (print
      . ". To enforce them, set networkPolicy.enabled=true, after you have reviewed those that are not in "
      "force yet. If another program enforces them or you want none, set networkPolicy.enabled=false")) }}
  {{- end }}
{{- end }}

{{/* The enforcer that the operator has declared on the DaemonSet, if any. */}}
{{- define "weaveipam.otherEnforcer" }}
  {{- $daemons := lookup "apps/v1" "DaemonSet" "kube-system" "weaveipam" }}
  {{- $declared := dig "metadata" "annotations" "weaveipam.io/policies-enforced-by" "" $daemons }}
  {{- if ne $declared "weaveipam-network-policy" }}{{ $declared }}{{ end }}
{{- end }}

{{/* Not empty unless `lookup` is disabled, as with `helm template` and Argo CD. */}}
{{- define "weaveipam.canRead" }}
  {{- if lookup "v1" "Namespace" "" "kube-system" }}true{{ end }}
{{- end }}

{{- define "weaveipam.hasPolicies" }}
  {{- if (lookup "networking.k8s.io/v1" "NetworkPolicy" "" "").items }}true{{ end }}
{{- end }}

{{- define "weaveipam.isInstalled" }}
  {{- if lookup "apps/v1" "Deployment" "kube-system" "weaveipam-controller" }}true{{ end }}
{{- end }}

{{/* Describes a sign that the cluster has a pod network, or prints nothing if there is none. */}}
{{- define "weaveipam.otherNetwork" }}
  {{- $sign := "" }}
  {{- /* A kubelet becomes ready only when its node has a CNI configuration. */}}
  {{- range $node := (lookup "v1" "Node" "" "").items }}
    {{- range dig "status" "conditions" list $node }}
      {{- if and (eq .type "Ready") (eq .status "True") }}
        {{- $sign = print "the node " $node.metadata.name " is ready, so it has a CNI configuration" }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- $names := "antrea|calico|canal|cilium|flannel|kindnet|kube-ovn|ovnkube|weave-net" }}
  {{- range (lookup "apps/v1" "DaemonSet" "" "").items }}
    {{- if regexMatch $names .metadata.name }}
      {{- $sign = print "the DaemonSet " .metadata.namespace "/" .metadata.name " runs a pod network" }}
    {{- end }}
  {{- end }}
  {{- $sign }}
{{- end }}
