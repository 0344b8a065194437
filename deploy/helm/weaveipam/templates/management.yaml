{{- /* deploy/management: the controller alone, in a cluster with another pod network. */}}
{{- include "weaveipam.render" (dict
  "root" .
  "on" (not .Values.podNetwork.enabled)
  "files" (list "management/controller.yaml")
  "patches" (list (include "weaveipam.controllerPatch" .))) }}
