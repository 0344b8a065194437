# For an add-on install without secondary networks: removes the CNI plugin and the daemon's CNI mounts.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: daemonset.yaml
  - target: {kind: ClusterRole, name: weaveipam}
    patch: |
      - {op: test, path: /rules/4/resources, value: [ipamclaims/status]}
      - {op: remove, path: /rules/4}
      - {op: test, path: /rules/3/resources, value: [ipamclaims]}
      - {op: remove, path: /rules/3}
