# Removes the pod network from deploy/kubernetes: its pool, conflist, routes, host mounts and RBAC rules.
# List this component before all others.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: weaveipam
    namespace: kube-system
    behavior: merge
    files: [config.toml]
generatorOptions:
  disableNameSuffixHash: true
patches:
  - path: daemonset.yaml
  - path: controller.yaml
  - target: {kind: Deployment, name: weaveipam-controller}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --no-pod-network}
  - target: {kind: ClusterRole, name: weaveipam}
    patch: |
      - {op: test, path: /rules/6/resources, value: [networkpolicies]}
      - {op: remove, path: /rules/6}
  - target: {kind: ClusterRole, name: weaveipam-controller}
    patch: |
      - {op: test, path: /rules/10/resources, value: [networkpolicies]}
      - {op: remove, path: /rules/10}
      - {op: test, path: /rules/1/resources, value: [nodes/status]}
      - {op: remove, path: /rules/1}
  - target: {kind: Role, name: weaveipam-controller}
    patch: |
      - {op: test, path: /rules/4/resources, value: [pods]}
      - {op: remove, path: /rules/4}
