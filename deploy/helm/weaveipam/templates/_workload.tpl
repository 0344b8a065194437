{{/* Applies the values of a DaemonSet or Deployment to `object`. `root` is the context of the chart. */}}
{{- define "weaveipam.workload" }}
  {{- $values := .root.Values }}
  {{- $name := .object.metadata.name }}
  {{- $pod := .object.spec.template }}
  {{- $isDaemonSet := eq .object.kind "DaemonSet" }}
  {{- $own := get $values ($isDaemonSet | ternary "daemonSet" (trimPrefix "weaveipam-" $name)) }}

  {{- if hasKey $own "replicas" }}{{ $_ := set .object.spec "replicas" $own.replicas }}{{ end }}
  {{- include "weaveipam.add" (list .object.metadata "labels" $own.labels) }}
  {{- include "weaveipam.add" (list .object.metadata "annotations" $own.annotations) }}
  {{- /* Pods lack the chart's version: Flux can change it with each commit, which would restart them. */}}
  {{- range list (dict "app.kubernetes.io/instance" .root.Release.Name) $own.podLabels }}
    {{- include "weaveipam.add" (list $pod.metadata "labels" .) }}
  {{- end }}
  {{- include "weaveipam.add" (list $pod.metadata "labels" .object.spec.selector.matchLabels) }}
  {{- include "weaveipam.add" (list $pod.metadata "annotations" $own.podAnnotations) }}

  {{- /* All other pods need a daemon on their node. */}}
  {{- with and (ne (include "weaveipam.mode" .root) "controller-only") $values.daemonSet }}
    {{- include "weaveipam.add" (list $pod.spec "nodeSelector" .nodeSelector) }}
    {{- include "weaveipam.add" (list $pod.spec "affinity" (pick .affinity "nodeAffinity")) }}
  {{- end }}
  {{- if and $own.tolerations $isDaemonSet }}{{ $_ := unset $pod.spec "tolerations" }}{{ end }}
  {{- range list "nodeSelector" "affinity" "tolerations" "priorityClassName" }}
    {{- include "weaveipam.add" (list $pod.spec . (get $own .)) }}
  {{- end }}

  {{- $main := first $pod.spec.containers }}
  {{- if and $values.k8sServiceHost $pod.spec.serviceAccountName }}
    {{- include "weaveipam.add" (list $main "env" (list
      (dict "name" "KUBERNETES_SERVICE_HOST" "value" $values.k8sServiceHost)
      (dict "name" "KUBERNETES_SERVICE_PORT" "value" (toString $values.k8sServicePort)))) }}
    {{- /* The cluster's DNS cannot resolve the name before pods have addresses. */}}
    {{- if $pod.spec.hostNetwork }}{{ $_ := set $pod.spec "dnsPolicy" "Default" }}{{ end }}
  {{- end }}
  {{- if ne $name "weaveipam-uninstall" }}
    {{- include "weaveipam.add" (list $main "args" $own.extraArgs) }}
    {{- include "weaveipam.add" (list $pod.spec "volumes" $own.extraVolumes) }}
    {{- range $container := $pod.spec.containers }}
      {{- range $new := $own.extraEnv }}
        {{- $env := $container.env | default list }}
        {{- range $env }}{{ if eq .name $new.name }}{{ $env = without $env . }}{{ end }}{{ end }}
        {{- $_ := set $container "env" (append $env $new) }}
      {{- end }}
      {{- include "weaveipam.add" (list . "volumeMounts" $own.extraVolumeMounts) }}
    {{- end }}
  {{- end }}

  {{- $image := print $values.image.repository ":" ($values.image.tag | default .root.Chart.AppVersion) }}
  {{- with $values.image.digest }}{{ $image = print $image "@" . }}{{ end }}
  {{- include "weaveipam.add" (list $pod.spec "imagePullSecrets" $values.imagePullSecrets) }}
  {{- range $container := concat ($pod.spec.initContainers | default list) $pod.spec.containers }}
    {{- $_ := set $container "image" $image }}
    {{- with $values.image.pullPolicy }}{{ $_ := set $container "imagePullPolicy" . }}{{ end }}
    {{- with get $values.resources $container.name }}{{ $_ := set $container "resources" . }}{{ end }}
  {{- end }}
{{- end }}

{{/* Adds to a list or a map, or sets a string, unless VALUE is empty: (list OBJECT KEY VALUE). */}}
{{- define "weaveipam.add" }}
  {{- $old := get (first .) (index . 1) }}
  {{- with $new := last . }}
    {{- if kindIs "slice" $old }}
      {{- $new = concat $old . }}
    {{- else if kindIs "map" $old }}
      {{- range $key, $value := . }}{{ $new = set $old $key $value }}{{ end }}
    {{- end }}
    {{- $_ := set (first $) (index $ 1) (deepCopy $new) }}
  {{- end }}
{{- end }}
