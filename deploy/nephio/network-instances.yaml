# The CRDs of network instances, prefixes and claims (ipam.resource.nephio.org/v1alpha1), compatible with
# k8s-ipam.
#
#   kubectl apply -f deploy/nephio/network-instances.yaml
#
# `kubectl delete -f` would delete the CRDs and all their resources. To uninstall, see
# docs/network-instances.md. No kustomization includes this file, so that `kubectl delete -k` keeps them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: networkinstances.ipam.resource.nephio.org
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  group: ipam.resource.nephio.org
  scope: Namespaced
  names:
    kind: NetworkInstance
    listKind: NetworkInstanceList
    singular: networkinstance
    plural: networkinstances
    categories: [ipam, nephio]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=="Ready")].status
        - name: Prefixes
          type: string
          jsonPath: .status.prefixes[*].prefix
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: An independent address space, whose prefixes can overlap those of other instances.
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              properties:
                prefixes:
                  type: array
                  description: The top-level aggregate prefixes.
                  items:
                    type: object
                    required: [prefix]
                    properties:
                      prefix:
                        type: string
                        description: A CIDR without host bits, such as 10.0.0.0/8.
                      labels:
                        type: object
                        description: Labels that claim selectors can match.
                        additionalProperties: {type: string}
            status:
              type: object
              properties:
                prefixes:
                  type: array
                  description: The aggregate prefixes that have been created.
                  items:
                    type: object
                    required: [prefix]
                    properties:
                      prefix:
                        type: string
                        description: A CIDR without host bits, such as 10.0.0.0/8.
                      labels:
                        type: object
                        description: Labels that claim selectors can match.
                        additionalProperties: {type: string}
                conditions:
                  type: array
                  description: Ready shows whether the resource is served, and Synced shows whether the
                    daemons are reachable.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipprefixes.ipam.resource.nephio.org
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  group: ipam.resource.nephio.org
  scope: Namespaced
  names:
    kind: IPPrefix
    listKind: IPPrefixList
    singular: ipprefix
    plural: ipprefixes
    categories: [ipam, nephio]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=="Ready")].status
        - name: Instance
          type: string
          jsonPath: .spec.networkInstance.name
        - name: Kind
          type: string
          jsonPath: .spec.kind
        - name: Prefix
          type: string
          jsonPath: .status.prefix
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: A prefix in a network instance, from which claims can allocate.
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              required: [networkInstance, prefix]
              properties:
                kind:
                  type: string
                  description: The purpose of the addresses.
                  enum: [network, loopback, pool, aggregate]
                  default: network
                networkInstance:
                  type: object
                  description: The NetworkInstance. Its namespace defaults to `default`.
                  required: [name]
                  properties:
                    name: {type: string}
                    namespace: {type: string}
                    apiVersion: {type: string}
                    kind: {type: string}
                labels:
                  type: object
                  description: Labels that claim selectors can match.
                  additionalProperties: {type: string}
                prefix:
                  type: string
                  description: A CIDR. A prefix of the kind `network` can have host bits, such as 10.0.1.1/24.
            status:
              type: object
              properties:
                prefix:
                  type: string
                  description: The observed state, written by the controller.
                conditions:
                  type: array
                  description: Ready shows whether the resource is served, and Synced shows whether the
                    daemons are reachable.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipclaims.ipam.resource.nephio.org
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  group: ipam.resource.nephio.org
  scope: Namespaced
  names:
    kind: IPClaim
    listKind: IPClaimList
    singular: ipclaim
    plural: ipclaims
    categories: [ipam, nephio]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=="Ready")].status
        - name: Instance
          type: string
          jsonPath: .spec.networkInstance.name
        - name: Kind
          type: string
          jsonPath: .spec.kind
        - name: Prefix
          type: string
          jsonPath: .status.prefix
        - name: Gateway
          type: string
          jsonPath: .status.gateway
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: A request for an address or a prefix from a network instance.
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              required: [networkInstance]
              properties:
                kind:
                  type: string
                  description: The purpose of the addresses.
                  enum: [network, loopback, pool, aggregate]
                  default: network
                networkInstance:
                  type: object
                  description: The NetworkInstance. Its namespace defaults to `default`.
                  required: [name]
                  properties:
                    name: {type: string}
                    namespace: {type: string}
                    apiVersion: {type: string}
                    kind: {type: string}
                labels:
                  type: object
                  description: Labels that claim selectors can match.
                  additionalProperties: {type: string}
                prefix:
                  type: string
                  description: A specific address or prefix, such as 10.0.1.10/24. By default, any free one is
                    used.
                createPrefix:
                  type: boolean
                  description: Whether to claim a prefix from which other claims can allocate.
                prefixLength:
                  type: integer
                  description: The length of the prefix, if createPrefix is set.
                  minimum: 0
                  maximum: 128
                addressFamily:
                  type: string
                  description: The IP family. Defaults to IPv4 if a matching prefix is IPv4.
                  enum: [ipv4, ipv6]
                index:
                  type: integer
                  description: The zero-based index of the address or prefix in its parent.
                  format: int64
                  minimum: 0
                selector:
                  type: object
                  description: Selects the parent prefix or a static address by its labels.
                  properties:
                    matchLabels:
                      type: object
                      additionalProperties: {type: string}
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required: [key, operator]
                        properties:
                          key: {type: string}
                          operator: {type: string, enum: [In, NotIn, Exists, DoesNotExist]}
                          values: {type: array, items: {type: string}}
            status:
              type: object
              properties:
                prefix:
                  type: string
                  description: The observed state, written by the controller.
                gateway:
                  type: string
                  description: The gateway of the claim's network, if it has one.
                expiryTime:
                  type: string
                  description: Unused, because IPClaim resources never expire.
                conditions:
                  type: array
                  description: Ready shows whether the resource is served, and Synced shows whether the
                    daemons are reachable.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string}
                      status: {type: string}
                      reason: {type: string}
                      message: {type: string}
                      observedGeneration: {type: integer, format: int64}
                      lastTransitionTime: {type: string, format: date-time}
---
# RBAC permissions for the Deployment weaveipam-controller. Without them, it ignores these resources.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-nephio
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  - apiGroups: [ipam.resource.nephio.org]
    resources: [networkinstances, ipprefixes, ipclaims]
    verbs: [list, watch, patch]
  - apiGroups: [ipam.resource.nephio.org]
    resources: [networkinstances/status, ipprefixes/status, ipclaims/status]
    verbs: [patch]
  # To emit events that explain why a claim is pending.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - networkinstances.ipam.resource.nephio.org
      - ipprefixes.ipam.resource.nephio.org
      - ipclaims.ipam.resource.nephio.org
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-nephio
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-nephio
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
