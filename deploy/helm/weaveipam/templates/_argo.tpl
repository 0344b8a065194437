{{/*
Lets Argo CD remove a value from an object that Helm has installed.

Helm remains an owner of the fields that it has set, so a server-side apply cannot remove them. A client-side
apply can, but only if an earlier one has recorded them in the last-applied annotation.
*/}}
{{- define "weaveipam.prepareForArgo" }}
  {{- if eq .kind "ServiceAccount" }}
    {{- /* Argo CD assumes that it has synced whatever has this label, so it would skip the first sync. */}}
    {{- $_ := unset .metadata.labels "app.kubernetes.io/instance" }}
  {{- else if has .kind (list "ConfigMap" "DaemonSet" "Deployment") }}
    {{- /* An Application with ServerSideApply=true notices a removal only if another field changes too. */}}
    {{- $annotations := dict "checksum/manifest" (toJson . | sha256sum) }}
    {{- $_ := set $annotations "argocd.argoproj.io/sync-options" "ServerSideApply=false" }}
    {{- $_ := merge .metadata (dict "annotations" $annotations) }}
  {{- end }}
{{- end }}
