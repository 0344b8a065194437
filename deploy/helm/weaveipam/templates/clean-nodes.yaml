{{- /* deploy/kubernetes/uninstall. */}}
{{- include "weaveipam.render" (dict
  "root" . "on" .Values.cleanNodes "files" (list "kubernetes/uninstall/daemonset.yaml")) }}
