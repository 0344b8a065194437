{{- /* Rejects invalid values that values.schema.json cannot detect or explain. */}}
{{- include "weaveipam.applyDefaults" . }}
{{- $values := .Values }}
{{- $network := $values.podNetwork }}
{{- $secondary := $values.secondaryNetworks }}
{{- $mode := include "weaveipam.mode" . }}

{{- if regexMatch "[:@][^/]*$" $values.image.repository }}
  {{- fail (print
    "image.repository has a tag or a digest: " $values.image.repository
    ". Move it to image.tag or image.digest") }}
{{- end }}

{{- /* YAML reads 1.10 as 1.1, so a number may not be the tag that the user wrote. */}}
{{- if not (kindIs "string" $values.image.tag) }}
  {{- fail "image.tag was read as a number. Use --set-string image.tag=TAG, or quotes in a file of values" }}
{{- end }}

{{- /*
Each minor release adds flags to the manifests. A tag that does not look like a release is the user's own, and
the tag with which the chart was packaged is always right.
*/}}
{{- $tag := $values.image.tag }}
{{- $version := .Chart.AppVersion }}
{{- $release := `^v?0\.[1-9]\d?\.(0|[1-9]\d?)$` }}
{{- $packaged := (.Files.Get "manifests/defaults.yaml" | fromYaml).image.tag }}
{{- if and $values.enabled (ne $tag $packaged) (regexMatch $release $tag) (regexMatch $release $version) }}
  {{- if lt (semver $tag).Minor (semver $version).Minor }}
    {{- fail (print
      "image.tag is " $tag ", but this chart uses flags and settings of " $version ", which older releases "
      "reject at startup. Add --set image.tag=,image.digest= to upgrade. "
      "To run " $tag ", use its own chart or helm rollback. "
      "If the image is your build of " $version ", give it a tag such as " $tag "-custom") }}
  {{- end }}
{{- end }}

{{- range $key := list "ranges" "ipv6Ranges" }}
  {{- range get $network $key }}
    {{- if not (contains "/" .) }}
      {{- fail (print
        "podNetwork." $key " has " (quote .) ". Write a network, such as 10.244.0.0/16 or fd00:32::/64") }}
    {{- else if $network.config }}
      {{- fail (print
        "podNetwork." $key " and podNetwork.config are both set. Write the ranges into the configuration. "
        "If the release has them as a value, also add --set-json 'podNetwork." $key "=[]'") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $network.enabled $network.migration (not (or $network.ranges $network.config)) }}
  {{- fail (print
    "podNetwork.migration needs podNetwork.ranges, because the default range may be that of the old network. "
    "Choose a range that the old network, the nodes and the Services do not use") }}
{{- end }}
{{- if ne (len (values $values.ports | toStrings | uniq)) (len $values.ports) }}
  {{- fail (print "ports has the same number twice: " (toJson $values.ports) ". Choose different ports") }}
{{- end }}
{{- if hasKey $network.settings "pool" }}
  {{- fail "podNetwork.settings has pools. Use podNetwork.ranges, services.pools or podNetwork.config" }}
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

{{- range .Files.Get "manifests/kubernetes/objects.yaml" | splitList "\n---\n" }}
  {{- if contains "name: weavepools.weaveipam.io" . }}
    {{- $spec := (first (fromYaml .).spec.versions).schema.openAPIV3Schema.properties.spec }}
    {{- include "weaveipam.checkSpec" (list "services.pools" $values.services.pools (dict "items" $spec)) }}
  {{- end }}
{{- end }}
{{- /* A release with invalid pools can still be removed. */}}
{{- if not $values.cleanNodes }}
  {{- range $values.services.pools }}
    {{- if not .services }}
      {{- fail (print
        "the pool " .name " does not set `services`. Add `services: layer2`, which announces its addresses "
        "as MetalLB does. To keep the behaviour of weaveipam 0.12, add `services: local`") }}
    {{- end }}
  {{- end }}
  {{- $config := include "weaveipam.config" . | fromToml }}
  {{- include "weaveipam.listPools" $config }}
  {{- include "weaveipam.checkPools" $config.pool }}
  {{- $hasCIDRs := .Capabilities.APIVersions.Has "networking.k8s.io/v1/ServiceCIDR" }}
  {{- if and $hasCIDRs (not (include "weaveipam.isInstalled" .)) }}
    {{- include "weaveipam.checkServiceCIDRs" ($config.pool | default list) }}
  {{- end }}
{{- end }}
{{- if and $values.services.pools (not $values.services.enabled) }}
  {{- fail "services.pools needs services.enabled. Set it to true, or remove the pools" }}
{{- end }}

{{- $claims := or $values.claims.clusterApi $values.claims.metal3 }}
{{- range list
  (list "services.bgp.enabled" $values.services.bgp.enabled "services.enabled" $values.services.enabled)
  (list "services.groups" $values.services.groups "services.enabled" $values.services.enabled)
  (list
    "secondaryNetworks.replaceWhereabouts" $secondary.replaceWhereabouts
    "secondaryNetworks.enabled" $secondary.enabled)
  (list "monitoring.operator" $values.monitoring.operator "monitoring.enabled" $values.monitoring.enabled)
  (list "networkPolicy.enabled" $values.networkPolicy.enabled "podNetwork.enabled" $network.enabled)
  (list "claims.webhook" $values.claims.webhook "claims.clusterApi or claims.metal3" $claims)
}}
  {{- if and (index . 1) (not (index . 3)) }}
    {{- fail (print (index . 0) " needs " (index . 2) ". Set both to true, or both to false") }}
  {{- end }}
{{- end }}

{{- if not $network.enabled }}
  {{- range $key, $value := pick $network "ranges" "ipv6Ranges" "mode" "mtu" "migration" }}
    {{- if $value }}
      {{- fail (print "podNetwork." $key " has no effect, because podNetwork.enabled is false. Remove it") }}
    {{- end }}
  {{- end }}
  {{- if not (or
    $values.services.enabled $secondary.enabled $values.netbox.enabled $values.grpc.enabled
    $claims $values.networkInstances.enabled)
  }}
    {{- fail (print
      "with podNetwork.enabled=false, weaveipam has nothing to serve. Enable services, secondaryNetworks, "
      "claims, networkInstances, netbox or grpc, or run helm uninstall") }}
  {{- end }}
{{- end }}
{{- if eq $mode "controller-only" }}
  {{- $needs := pick $values "distribution" "cleanNodes" }}
  {{- range $key, $value := $network }}{{ $_ := set $needs (print "podNetwork." $key) $value }}{{ end }}
  {{- range $name, $value := $needs }}
    {{- if $value }}
      {{- fail (print
        $name " needs a daemon on each node, but these values install only the controller. Remove it") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Checks against the live cluster. `helm template` finds nothing here. */}}
{{- with and $values.enabled (lookup "apps/v1" "Deployment" "kube-system" "weaveipam-controller") }}
  {{- $owner := include "weaveipam.owner" . }}
  {{- if and $owner (ne $owner (print $.Release.Namespace "/" $.Release.Name)) }}
    {{- fail (print
      "a cluster can have one weaveipam, and this one has the release " (base $owner)
      ". Change it with: helm upgrade " (base $owner) " --namespace " (dir $owner)
      ". In a HelmRelease, set releaseName: " (base $owner) " and targetNamespace: " (dir $owner)) }}
  {{- end }}
  {{- /* Flux and `--atomic` undo a failed install by uninstalling, which would stop the running pods. */}}
  {{- if and $owner $.Release.IsInstall (not .metadata.deletionTimestamp) }}
    {{- fail (print
      "the release " (base $owner) " is already running, but Helm did not find its history. "
      "To preview it with helm template, add --is-upgrade. "
      "In a HelmRelease, set storageNamespace: " (dir $owner) ". If the history is lost, run\n"
      "  kubectl -n kube-system annotate deployment weaveipam-controller meta.helm.sh/release-name-\n"
      "and run helm install with --take-ownership, but without --atomic or --rollback-on-failure") }}
  {{- end }}
  {{- $installed := include "weaveipam.installedMode" .spec.template.spec }}
  {{- if ne $installed $mode }}
    {{- $parts := "services, secondaryNetworks, netbox, grpc or monitoring" }}
    {{- $advice := dict
      "pod-network" "true"
      "add-on" (print "false with " $parts)
      "controller-only" (print "false without " $parts)
    }}
    {{- fail (print
      "an upgrade cannot change the install mode from " $installed " to " $mode ". "
      "Set podNetwork.enabled=" (get $advice $installed) ", or uninstall weaveipam first"
      (eq $installed "controller-only" | ternary "" ", with cleanNodes=true")) }}
  {{- end }}
{{- end }}
{{- with and $values.enabled (lookup "apps/v1" "DaemonSet" "kube-system" "weaveipam") }}
  {{- /* Only Helm sets the label, so other installs are recognized by their image. */}}
  {{- $image := (first .spec.template.spec.containers).image | splitList "@" | first }}
  {{- $running := dig "metadata" "labels" "app.kubernetes.io/version" (regexFind "[^:]*$" $image) . }}
  {{- $oldest := semver "0.13.0" }}
  {{- $isRelease := regexMatch `^v?0\.(0|[1-9]\d*)\.(0|[1-9]\d*)$` $running }}
  {{- $isOld := and $isRelease (lt (semver $running).Minor $oldest.Minor) }}
  {{- if and $isOld (dig "status" "currentNumberScheduled" 0 .) (not $values.cleanNodes) }}
    {{- fail (print
      "the daemons run " $running ", which cannot share a cluster with this release. Upgrade to " $oldest
      " first, or stop all daemons with: kubectl -n kube-system delete daemonset weaveipam") }}
  {{- end }}
  {{- if not (has "--kubernetes" (first .spec.template.spec.containers).args) }}
    {{- if ne $mode "controller-only" }}
      {{- fail (print
        "the DaemonSet weaveipam only allocates addresses, because it runs without --kubernetes. "
        "The chart would replace its configuration. Continue with kubectl, or uninstall it first") }}
    {{- end }}
  {{- end }}
{{- else }}
  {{- $taken := and (ne $mode "controller-only") (regexMatch ":678[1-4][,}]" (toJson $values.ports)) }}
  {{- if and $values.enabled $taken (lookup "apps/v1" "DaemonSet" "kube-system" "weave-net") }}
    {{- fail (print
      "Weave Net runs in this cluster, and uses the ports 6781 to 6784. "
      "Add --set ports.gossip=7783,ports.http=7784") }}
  {{- end }}
  {{- /* A cleanup also has no DaemonSet weaveipam, but starts no pod network. */}}
  {{- $startsNetwork := and $values.enabled $network.enabled (not $values.cleanNodes) }}
  {{- if $startsNetwork }}{{ include "weaveipam.checkBundledNetwork" $ }}{{ end }}
  {{- range $startsNetwork | ternary (list "kube-system" "calico-system") list }}
    {{- with lookup "apps/v1" "DaemonSet" . "calico-node" }}
      {{- $env := dict }}
      {{- range (first .spec.template.spec.containers).env }}{{ $_ := set $env .name .value }}{{ end }}
      {{- $method := get $env "IP_AUTODETECTION_METHOD" | default "first-found" }}
      {{- if and (eq (get $env "IP" | toString) "autodetect") (eq $method "first-found") }}
        {{- fail (print
          "Calico detects node addresses with first-found, so it would take the tunnel's address. "
          "Change its method first, as docs/services/local.md#run-beside-calico describes") }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $values.enabled $network.enabled (not $values.networkPolicy.enabled) (not $values.cleanNodes) }}
  {{- include "weaveipam.checkBundledEnforcer" . }}
{{- end }}
{{- with $values.undecided }}
  {{- $preview := ".\nTo let Helm read the cluster in a preview, use --dry-run=server" }}
  {{- fail (print (join ".\nAlso, " .) (include "weaveipam.canRead" $ | empty | ternary $preview "")) }}
{{- end }}
