{{/* The daemons' config.toml. A supplied file is kept verbatim, unless other values override it. */}}
{{- define "weaveipam.config" }}
  {{- $network := .Values.podNetwork }}
  {{- $text := get (.Files.Get "manifests/kubernetes/config.yaml" | fromYaml).data "config.toml" }}
  {{- with .Values.distribution | replace "rke2" "k3s" }}
    {{- $text = $.Files.Get (print "manifests/presets/" . "/config.toml") }}
  {{- end }}
  {{- if not $network.enabled }}
    {{- $text = .Files.Get "manifests/addon/no-pod-network/config.toml" }}
  {{- end }}
  {{- $text = $network.config | default $text }}
  {{- $config := fromToml $text }}
  {{- include "weaveipam.listPools" $config }}
  {{- $written := toJson $config }}
  {{- $config = mergeOverwrite $config (deepCopy $network.settings) }}

  {{- range $key, $value := dict
    "mode" $network.mode "mtu" $network.mtu "ignore_exclude_label" .Values.services.announceFromControlPlane
  }}
    {{- if $value }}{{ $_ := set $config.routes $key $value }}{{ end }}
  {{- end }}
  {{- if ne (int .Values.ports.tunnel) 6785 }}
    {{- $_ := set $config.routes "port" .Values.ports.tunnel }}
  {{- end }}
  {{- if and $network.enabled (not $network.config) }}
    {{- $pods := first $config.pool }}
    {{- $_ := set $pods "ranges" (concat ($network.ranges | default $pods.ranges) $network.ipv6Ranges) }}
  {{- end }}
  {{- range .Values.services.pools }}
    {{- $pool := dict }}
    {{- include "weaveipam.poolTable" (list $pool .) }}
    {{- $_ := set $config "pool" (append ($config.pool | default list) $pool) }}
  {{- end }}

  {{- if ne (toJson $config) $written }}
    {{- $text = include "weaveipam.toml" $config | trimPrefix "\n" }}
  {{- end }}
  {{- $text }}
{{- end }}

{{/* In a parsed config.toml, turns a single [pool] table or `pool = "NAME=RANGE,..."` into a list. */}}
{{- define "weaveipam.listPools" }}
  {{- $config := . }}
  {{- if kindIs "map" $config.pool }}
    {{- $_ := set $config "pool" (list $config.pool) }}
  {{- else if kindIs "string" $config.pool }}
    {{- $pools := list }}
    {{- range regexFindAll "\\S+" $config.pool -1 }}
      {{- $parts := regexSplit "=" . 2 }}
      {{- $pools = append $pools (dict "name" (first $parts) "ranges" (last $parts | splitList ",")) }}
    {{- end }}
    {{- $_ := set $config "pool" $pools }}
  {{- end }}
{{- end }}

{{/* Copies the spec of a WeavePool, or one of its subnets, into a table: (list TABLE SPEC). */}}
{{- define "weaveipam.poolTable" }}
  {{- $table := first . }}
  {{- range $key, $value := omit (last .) "subnets" }}
    {{- if and (eq $key "gateway") (contains "," $value) }}
      {{- $value = nospace $value | splitList "," }}
    {{- else if has $key (list "limit" "nodeLimit") }}
      {{- $value = int64 $value }}
    {{- end }}
    {{- $_ := set $table (snakecase $key) $value }}
  {{- end }}
  {{- range (last .).subnets }}
    {{- $range := dict }}
    {{- include "weaveipam.poolTable" (list $range .) }}
    {{- $_ := set $table "ranges" (append ($table.ranges | default list) $range) }}
  {{- end }}
{{- end }}

{{/* Prints a TOML file. Helm's `toToml` would print 1400 from a values file as 1400.0. */}}
{{- define "weaveipam.toml" }}
  {{- include "weaveipam.tomlLines" (omit . "pool" "routes" "netbox") }}
  {{- range .pool }}{{ print "\n[[pool]]\n" (include "weaveipam.tomlLines" .) }}{{ end }}
  {{- range $name, $table := pick . "routes" "netbox" }}
    {{- print "\n[" $name "]\n" (include "weaveipam.tomlLines" $table) }}
  {{- end }}
{{- end }}

{{- define "weaveipam.tomlLines" }}
  {{- range $key, $value := . }}
    {{- regexMatch "^[a-z_]+$" $key | ternary $key (toJson $key) }}
    {{- print " = " (include "weaveipam.tomlValue" $value) "\n" }}
  {{- end }}
{{- end }}

{{- define "weaveipam.tomlValue" }}
  {{- if kindIs "map" . }}
    {{- print "{" (include "weaveipam.tomlLines" . | trim | replace "\n" ", ") "}" }}
  {{- else if kindIs "slice" . -}}
    [{{ range $index, $item := . }}{{ if $index }}, {{ end }}{{ include "weaveipam.tomlValue" . }}{{ end }}]
  {{- else }}
    {{- toJson . }}
  {{- end }}
{{- end }}

{{/* Not empty if the daemons serve HTTP with TLS, whether by a setting, a variable or a flag. */}}
{{- define "weaveipam.hasTLS" }}
  {{- with (include "weaveipam.config" . | fromToml).http_cert }}true{{ end }}
  {{- range .Values.daemonSet.extraEnv }}{{ if eq .name "WEAVEIPAM_HTTP_CERT" }}true{{ end }}{{ end }}
  {{- range .Values.daemonSet.extraArgs }}{{ if hasPrefix "--http-cert" . }}true{{ end }}{{ end }}
{{- end }}
