{{- /* Refuses what values.schema.json cannot explain. Helm renders this file first, as its name is last. */}}
{{- $values := .Values }}
{{- $network := $values.podNetwork }}

{{- if regexMatch "[:@][^/]*$" $values.image.repository }}
  {{- fail (print
    "image.repository has a tag or a digest: " $values.image.repository
    ". Move it to image.tag or image.digest") }}
{{- end }}

{{- /* YAML reads 1.10 as 1.1, so a number can be another tag than the one that was written. */}}
{{- if not (kindIs "string" $values.image.tag) }}
  {{- fail "image.tag was read as a number. Use --set-string image.tag=TAG, or quotes in a file of values" }}
{{- end }}

{{- $byte := "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])" }}
{{- $ipv4 := print "^(" $byte "\\.){3}" $byte "/(3[0-2]|[12]?[0-9])$" }}
{{- $ipv6 := "^([0-9a-fA-F]{0,4}:){2,7}[0-9a-fA-F]{0,4}/(12[0-8]|1[01][0-9]|[1-9]?[0-9])$" }}
{{- range $network.ranges }}
  {{- if not (or (regexMatch $ipv4 .) (regexMatch $ipv6 .)) }}
    {{- fail (print
      "podNetwork.ranges has " (quote .) ". Write a network, such as 10.244.0.0/16 or fd00:32::/64") }}
  {{- end }}
{{- end }}
{{- if and $network.ranges $network.config }}
  {{- fail (print
    "podNetwork.ranges and podNetwork.config are both set. Write the ranges into the configuration. "
    "If the release has them as a value, also add --set-json 'podNetwork.ranges=[]'") }}
{{- end }}
{{- if and $values.netbox.enabled (not $values.netbox.config) }}
  {{- fail "netbox.enabled needs a configuration. Add --set-file netbox.config=netbox.toml" }}
{{- end }}
{{- range $part, $table := dict "podNetwork" "routes" "netbox" "netbox" }}
  {{- with (get $values $part).config }}
    {{- $tables := fromToml . }}
    {{- if not (hasKey $tables $table) }}
      {{- fail (print
        $part ".config must be a whole TOML file with the table [" $table "]"
        (empty $tables.Error | ternary "" (print " (" $tables.Error ")"))
        ". Give it with --set-file " $part ".config=FILE") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $claims := or $values.claims.clusterApi $values.claims.metal3 }}
{{- range list
  (list "services.groups" $values.services.groups "services.enabled" $values.services.enabled)
  (list "monitoring.operator" $values.monitoring.operator "monitoring.enabled" $values.monitoring.enabled)
  (list "claims.webhook" $values.claims.webhook "claims.clusterApi or claims.metal3" $claims)
}}
  {{- if and (index . 1) (not (index . 3)) }}
    {{- fail (print (index . 0) " needs " (index . 2) ". Set both to true, or both to false") }}
  {{- end }}
{{- end }}

{{- if not $network.enabled }}
  {{- range $name, $value := dict
    "distribution" $values.distribution
    "podNetwork.ranges" $network.ranges
    "podNetwork.config" $network.config
    "podNetwork.ownKeys" $network.ownKeys
    "services.enabled" $values.services.enabled
    "netbox.enabled" $values.netbox.enabled
    "grpc.enabled" $values.grpc.enabled
    "monitoring.enabled" $values.monitoring.enabled
    "cleanNodes" $values.cleanNodes
  }}
    {{- if $value }}
      {{- fail (print
        $name " needs a daemon on each node, but podNetwork.enabled is false. Remove one of both values") }}
    {{- end }}
  {{- end }}
  {{- if not (or $claims $values.networkInstances.enabled) }}
    {{- fail (print
      "with podNetwork.enabled=false, weaveipam has nothing to serve. "
      "Set claims.clusterApi, claims.metal3 or networkInstances.enabled to true, or run helm uninstall") }}
  {{- end }}
{{- end }}

{{- /* What the cluster has already. `helm template` finds nothing here. */}}
{{- with lookup "apps/v1" "Deployment" "kube-system" "weaveipam-controller" }}
  {{- $owner := include "weaveipam.owner" . }}
  {{- if and $owner (ne $owner (print $.Release.Namespace "/" $.Release.Name)) }}
    {{- fail (print
      "a cluster can have one weaveipam, and this one has the release " (base $owner)
      ". Change it with: helm upgrade " (base $owner) " --namespace " (dir $owner)) }}
  {{- end }}
  {{- $isNetwork := dig "spec" "template" "spec" "hostNetwork" false . }}
  {{- if ne $isNetwork $network.enabled }}
    {{- fail (print
      "weaveipam is installed " (ternary "as" "without" $isNetwork) " the pod network. "
      "Set podNetwork.enabled=" $isNetwork ", or uninstall it first") }}
  {{- end }}
{{- end }}
{{- with lookup "apps/v1" "DaemonSet" "kube-system" "weaveipam" }}
  {{- if not (has "--kubernetes" (first .spec.template.spec.containers).args) }}
    {{- if $network.enabled }}
      {{- fail (print
        "the DaemonSet weaveipam only gives out addresses, as that of deploy/daemonset.yaml does. "
        "The chart would replace your network. Go on with kubectl, or first move to deploy/kubernetes") }}
    {{- end }}
  {{- end }}
{{- end }}
