{{/* Fails if `object` would replace one that was installed without Helm, and drop a user's setting. */}}
{{- define "weaveipam.checkAdoption" }}
  {{- $kind := .object.kind }}
  {{- $name := .object.metadata.name }}
  {{- if has $kind (list "ConfigMap" "DaemonSet" "Deployment") }}
    {{- $live := lookup .object.apiVersion $kind "kube-system" $name }}
    {{- if and $live (not (include "weaveipam.owner" $live)) }}
      {{- if ne $kind "ConfigMap" }}
        {{- $specs := list $live.spec.template.spec .object.spec.template.spec }}
        {{- with include "weaveipam.dropped" $specs }}
          {{- fail (print
            "the " $kind " " $name " was installed without Helm, and has settings that these values lack:" .
            "\nSet the matching values, such as distribution, podNetwork.ownKeys, extraArgs or "
            "extraVolumes. If you no longer need a setting, remove it from the " $kind " first") }}
        {{- end }}
      {{- else if and (eq $name "weaveipam") (not .root.Values.podNetwork.config) }}
        {{- $wanted := get .object.data "config.toml" | fromToml }}
        {{- if ne (dig "data" "config.toml" "" $live | fromToml | toJson) (toJson $wanted) }}
          {{- fail (print
            "the ConfigMap weaveipam was installed without Helm, and has another configuration than these "
            "values. To keep it, run\n"
            "  kubectl -n kube-system get configmap weaveipam -o jsonpath='{.data.config\\.toml}' "
            "> config.toml\nand add --set-file podNetwork.config=config.toml") }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* One line for each volume and option that only the first of two pods has: (list SPEC SPEC). */}}
{{- define "weaveipam.dropped" }}
  {{- $kept := include "weaveipam.settings" (last .) | splitList "\n" }}
  {{- range include "weaveipam.settings" (first .) | splitList "\n" }}
    {{- if not (has . $kept) }}{{ print "\n  " . }}{{ end }}
  {{- end }}
{{- end }}

{{- define "weaveipam.settings" }}
  {{- range .volumes }}
    {{- print "volume " .name }}{{ with .hostPath }} at {{ .path }}{{ end }}{{ "\n" }}
  {{- end }}
  {{- range $container := .containers }}
    {{- range .args }}{{ print "option " . " of the container " $container.name "\n" }}{{ end }}
  {{- end }}
{{- end }}
