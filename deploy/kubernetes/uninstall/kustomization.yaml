# Removes everything that weaveipam has installed on the nodes. Delete weaveipam itself first, as described in
# docs/kubernetes/uninstall.md.
resources:
  - daemonset.yaml
