{{/* Fails if these pools have invalid or overlapping ranges, or duplicate names. */}}
{{- define "weaveipam.checkPools" }}
  {{- $names := list }}
  {{- $spans := dict }}
  {{- range $pool := . }}
    {{- if has .name $names }}{{ fail (print "two pools have the name " .name ". Rename one") }}{{ end }}
    {{- $names = append $names .name }}
    {{- if not .ranges }}{{ fail (print "the pool " .name " has no addresses. Add ranges") }}{{ end }}
    {{- range kindIs "slice" .ranges | ternary .ranges (list .ranges) }}
      {{- $text := toString . }}
      {{- if kindIs "map" . }}{{ $text = toString (get . "range") }}{{ end }}
      {{- $span := dict "text" (nospace $text) "name" (print (quote $text) " of the pool " $pool.name) }}
      {{- include "weaveipam.span" $span }}
      {{- /* A pool with a kind can be nested in another pool. */}}
      {{- if not $pool.kind }}
        {{- $_ := set $span "space" (print ($pool.network | default "default") " " (len $span.first)) }}
        {{- $_ := set $spans (cat $span.space $span.first (len $spans)) $span }}
      {{- end }}
    {{- end }}
  {{- end }}

  {{- /* `range` sorts by key, so it is enough to compare neighbours. */}}
  {{- $previous := dict "space" "" }}
  {{- range $spans }}
    {{- if and (eq .space $previous.space) (le .first $previous.last) }}
      {{- fail (print "the range " .name " overlaps " $previous.name ". Change or remove one of them") }}
    {{- end }}
    {{- $previous = . }}
  {{- end }}
{{- end }}

{{/* Fails if a pool of a first install overlaps a ServiceCIDR. Later, the daemons reject new ranges. */}}
{{- define "weaveipam.checkServiceCIDRs" }}
  {{- range $object := (lookup "networking.k8s.io/v1" "ServiceCIDR" "" "").items }}
    {{- range $cidr := .spec.cidrs }}
      {{- $taken := dict "text" $cidr "name" $cidr }}
      {{- include "weaveipam.span" $taken }}
      {{- range $pool := $ }}
        {{- $isApart := or (ne (.network | default "default") "default") (eq (toString .pods) "false") }}
        {{- range kindIs "slice" .ranges | ternary .ranges (list .ranges) }}
          {{- $text := toString . }}
          {{- if kindIs "map" . }}{{ $text = toString (get . "range") }}{{ end }}
          {{- $span := dict "text" (nospace $text) "name" $text }}
          {{- include "weaveipam.span" $span }}
          {{- $meets := and (le $span.first $taken.last) (le $taken.first $span.last) }}
          {{- if and $meets (eq (len $span.first) (len $taken.first)) (not $isApart) }}
            {{- fail (print
              "the range " $text " of the pool " $pool.name " overlaps " $cidr " of the ServiceCIDR "
              $object.metadata.name ", from which Services get their cluster IPs. Choose another range") }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Sets `first` and `last` to the bits of both ends of the range in `text`. Errors include its `name`. */}}
{{- define "weaveipam.span" }}
  {{- $prefix := regexFind "/[0-9]{1,3}$" .text }}
  {{- $ends := regexSplit "-" (trimSuffix $prefix .text) (empty $prefix | ternary 2 1) }}
  {{- $first := include "weaveipam.bits" (first $ends) }}
  {{- $last := include "weaveipam.bits" (last $ends) }}
  {{- $length := trimPrefix "/" $prefix | atoi }}
  {{- if or (not $first) (ne (len $first) (len $last)) (gt $first $last) (gt $length (len $first)) }}
    {{- fail (print
      .name " is no range. Write a network such as 10.244.0.0/16, or FIRST-LAST with the lower one first") }}
  {{- end }}
  {{- if $prefix }}
    {{- $host := substr $length -1 $first }}
    {{- if contains "1" $host }}
      {{- fail (print "the range " .name " has host bits. Write the first address of the network") }}
    {{- end }}
    {{- $last = print (trunc $length $first) (replace "0" "1" $host) }}
  {{- end }}
  {{- $_ := merge . (dict "first" $first "last" $last) }}
{{- end }}

{{/* Prints an address as 32 or 128 binary digits, or nothing if it is invalid. */}}
{{- define "weaveipam.bits" }}
  {{- $byte := "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])" }}
  {{- $bits := "" }}
  {{- range replace "::" ":gap:" . | splitList ":" | compact }}
    {{- if regexMatch (print "^(" $byte "\\.){3}" $byte "$") . }}
      {{- range splitList "." . }}{{ $bits = printf "%s%08b" $bits (atoi .) }}{{ end }}
    {{- else if regexMatch "^[0-9a-fA-F]{1,4}$" . }}
      {{- $bits = printf "%s%016b" $bits (print "0x" . | int) }}
    {{- else }}
      {{- $bits = print $bits (eq . "gap" | ternary "_" "?") }}
    {{- end }}
  {{- end }}
  {{- $bits = replace "_" (repeat (sub 129 (len $bits) | max 16 | int) "0") $bits }}
  {{- if not (regexMatch "[g-z]|:::|::.*::|^:[^:]|[^:]:$|\\..*:" .) }}
    {{- regexFind (contains ":" . | ternary "^[01]{128}$" "^[01]{32}$") $bits }}
  {{- end }}
{{- end }}

{{/* Fails if a value does not match its schema in the WeavePool CRD: (list PATH VALUE SCHEMA). */}}
{{- define "weaveipam.checkSpec" }}
  {{- $path := index . 0 }}
  {{- $value := index . 1 }}
  {{- $schema := index . 2 }}
  {{- $types := dict "map" "object" "slice" "array" "string" "string" "bool" "boolean" }}
  {{- $type := get $types (kindOf $value) | default "integer" }}
  {{- if not $schema }}
    {{- fail (print $path " is unknown. Use the keys in the spec of a WeavePool") }}
  {{- else if ne $type ($schema.type | default $type) }}
    {{- fail (print $path " is " (toJson $value) ". Write a value of the type " $schema.type) }}
  {{- else if and $schema.enum (not (has $value $schema.enum)) }}
    {{- fail (print $path " is " (toJson $value) ". Write one of " (join ", " $schema.enum)) }}
  {{- else if and (eq $type "string") (not (regexMatch ($schema.pattern | default "") $value)) }}
    {{- fail (print $path " is " (toJson $value) ". It must match " $schema.pattern) }}
  {{- else if has $type (list "object" "array") }}
    {{- range $key, $item := $value }}
      {{- $inner := or $schema.items $schema.additionalProperties (get $schema.properties $key) }}
      {{- include "weaveipam.checkSpec" (list (print $path "." $key) $item $inner) }}
    {{- end }}
  {{- end }}
{{- end }}
