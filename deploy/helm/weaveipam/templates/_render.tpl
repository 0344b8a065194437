{{/*
The chart has no objects of its own. It reads those of manifests/, which `kubectl apply` installs too, and
patches them as a kustomization does. Templates cannot return objects, so these change their arguments.
*/}}

{{/*
Prints the objects of some files.

  root      the context of the chart
  on        whether the feature that these files belong to is enabled
  files     paths below manifests/
  patches   optional: YAML texts, each with the kind and the name of the object that it changes
*/}}
{{- define "weaveipam.render" }}
  {{- range $file := .files }}
    {{- $text := $.root.Files.Get (print "manifests/" $file) | required (print "no manifest " $file) }}
    {{- range $document := splitList "\n---\n" $text }}
      {{- $object := fromYaml $document }}
      {{- if $object }}
        {{- range $.patches }}
          {{- $patch := fromYaml . }}
          {{- if and (eq $patch.kind $object.kind) (eq $patch.metadata.name $object.metadata.name) }}
            {{- include "weaveipam.merge" (list $object $patch) }}
          {{- end }}
        {{- end }}
        {{- include "weaveipam.object" (dict "root" $.root "on" $.on "object" $object) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Prints `object` if the release has it. `root` and `on` are as above. */}}
{{- define "weaveipam.object" }}
  {{- $cleaning := .root.Values.cleanNodes }}
  {{- $about := .object.metadata }}
  {{- $wanted := and .on (or (not $cleaning) (eq $about.name "weaveipam-uninstall")) }}
  {{- if eq .object.kind "CustomResourceDefinition" }}
    {{- /* Deleting a CRD would delete the users' resources. */}}
    {{- $wanted = eq (include "weaveipam.definition" .) "install" }}
    {{- include "weaveipam.keep" .object }}
  {{- else if has $about.name (list "weaveipam-gossip" "weaveipam-cluster" "weaveipam-nodes") }}
    {{- /* These objects describe the data on the nodes, so they are kept as long as that data. */}}
    {{- $wanted = .on }}
    {{- if $cleaning }}
      {{- range list "kustomize.toolkit.fluxcd.io/prune" "argocd.argoproj.io/sync-options" }}
        {{- $_ := unset $about.annotations . }}
      {{- end }}
    {{- else }}
      {{- include "weaveipam.keep" .object }}
    {{- end }}
  {{- end }}
  {{- if and $wanted .root.Values.enabled }}
    {{- $_ := merge $about (dict "labels" (include "weaveipam.labels" .root | fromYaml)) }}
    {{- if has .object.kind (list "ConfigMap" "Deployment" "Service") }}
      {{- $_ := set $about "namespace" "kube-system" }}
    {{- end }}
    {{- if has .object.kind (list "DaemonSet" "Deployment") }}
      {{- include "weaveipam.workload" . }}
    {{- end }}
    {{- include "weaveipam.prepareForArgo" .object }}
    {{- include "weaveipam.checkAdoption" . }}
    {{- print "\n---\n" (toYaml .object) "\n" }}
  {{- end }}
{{- end }}

{{/*
What the release does with the CRD `object`: "install", "leave" to its owner, or nothing.

A CRD stays in the release after its feature is disabled, so that upgrades still update it.
*/}}
{{- define "weaveipam.definition" }}
  {{- $release := .root.Release }}
  {{- $live := lookup .object.apiVersion .object.kind "" .object.metadata.name }}
  {{- $owner := include "weaveipam.owner" $live }}
  {{- $shared := ne .object.spec.group "weaveipam.io" }}
  {{- if and $shared (not .root.Values.sharedDefinitions) }}
  {{- else if eq $owner (print $release.Namespace "/" $release.Name) }}install
  {{- else if not .on }}
  {{- else if not (and $shared $live) }}install
  {{- else }}
    {{- $controller := lookup "apps/v1" "Deployment" "kube-system" "weaveipam-controller" }}
    {{- $adopting := and $controller (not (include "weaveipam.owner" $controller)) }}
    {{- $ours := hasPrefix "weaveipam" (dig "metadata" "labels" "app.kubernetes.io/name" "" $live) }}
    {{- if and $adopting $ours (not $owner) }}install{{ else }}leave{{ end }}
  {{- end }}
{{- end }}

{{/* The release that owns an object of the cluster, as NAMESPACE/NAME, or nothing. */}}
{{- define "weaveipam.owner" }}
  {{- $annotations := dig "metadata" "annotations" dict . }}
  {{- with get $annotations "meta.helm.sh/release-name" }}
    {{- get $annotations "meta.helm.sh/release-namespace" }}/{{ . }}
  {{- end }}
{{- end }}

{{/* Prevents Helm from deleting an object. Its manifest has the annotations for Flux and Argo CD. */}}
{{- define "weaveipam.keep" }}
  {{- $_ := set .metadata.annotations "helm.sh/resource-policy" "keep" }}
{{- end }}

{{- define "weaveipam.labels" }}
app.kubernetes.io/instance: {{ toJson .Release.Name }}
app.kubernetes.io/version: {{ toJson .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ print .Chart.Name "-" .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{/*
Merges a patch into an object: (list OBJECT PATCH).

Items of lists are matched by their `name`, and RBAC rules by their `resources`. `$patch: delete` removes one.
An option in `args` replaces all options of the same name. `args` that repeat the subcommand replace the list.
*/}}
{{- define "weaveipam.merge" }}
  {{- $object := first . }}
  {{- range $key, $new := last . }}
    {{- $old := get $object $key }}
    {{- if kindIs "map" $old }}
      {{- include "weaveipam.merge" (list $old $new) }}
    {{- else if eq $key "args" }}
      {{- if has (first $old) $new }}{{ $old = list }}{{ end }}
      {{- range $option := $new }}
        {{- $start := print (first (splitList "=" $option)) "=" }}
        {{- range $old }}{{ if hasPrefix $start . }}{{ $old = without $old . }}{{ end }}{{ end }}
      {{- end }}
      {{- $_ := set $object $key (concat $old ($new | default list)) }}
    {{- else if kindIs "slice" $old }}
      {{- $named := dict }}
      {{- range $old }}{{ $_ := set $named (or .name .resources | toString) . }}{{ end }}
      {{- range $item := $new }}
        {{- $match := get $named (or .name .resources | toString) }}
        {{- if hasKey $item "$patch" }}
          {{- $_ := set $object $key (without (get $object $key) $match) }}
        {{- else if $match }}
          {{- include "weaveipam.merge" (list $match $item) }}
        {{- else }}
          {{- $_ := set $object $key (append (get $object $key) $item) }}
        {{- end }}
      {{- end }}
    {{- else }}
      {{- $_ := set $object $key $new }}
    {{- end }}
  {{- end }}
{{- end }}

{{/*
Fills in the defaults in .Values. Every template includes this before it reads a value, so that none depends
on the order in which Helm renders the files. Repeating it changes nothing.
*/}}
{{- define "weaveipam.applyDefaults" }}
  {{- include "weaveipam.complete" (list .Values (.Files.Get "manifests/defaults.yaml" | fromYaml)) }}
  {{- include "weaveipam.decide" . }}
{{- end }}

{{/*
Removes nulls from values, and adds the defaults that they lack: (list VALUES DEFAULTS).

Helm drops the defaults of a key with only comments below it. With --reuse-values, it drops all new ones.
*/}}
{{- define "weaveipam.complete" }}
  {{- $values := first . }}
  {{- range $key, $value := omit $values "global" "undecided" }}
    {{- if kindIs "invalid" $value }}{{ $_ := unset $values $key }}{{ end }}
    {{- range kindIs "slice" $value | ternary $value (list $value) }}
      {{- if kindIs "map" . }}
        {{- include "weaveipam.complete" (list . (get (last $) $key | default dict)) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- range $key, $default := last . }}
    {{- if not (hasKey $values $key) }}{{ $_ := set $values $key $default }}{{ end }}
  {{- end }}
{{- end }}
