# The CRDs of IP pools for Cluster API machines, and the RBAC permissions to serve their claims:
#
#   kubectl apply -f deploy/claims/cluster-api.yaml
#
# `kubectl delete -f` would delete the CRDs and all pools. To uninstall, see docs/cluster-api.md. No
# kustomization includes this file, so that `kubectl delete -k` keeps all pools.
#
# The API groups and fields match the in-cluster IPAM provider, so existing resources keep working. Cluster
# API installs the CRDs for IPAddressClaim and IPAddress.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: inclusterippools.ipam.cluster.x-k8s.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-cluster-api
    cluster.x-k8s.io/provider: ipam-in-cluster
    clusterctl.cluster.x-k8s.io: ''
    clusterctl.cluster.x-k8s.io/move-hierarchy: ''
spec:
  group: ipam.cluster.x-k8s.io
  scope: Namespaced
  names:
    kind: InClusterIPPool
    listKind: InClusterIPPoolList
    singular: inclusterippool
    plural: inclusterippools
    categories:
      - cluster-api
  versions:
    - name: v1alpha2
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Addresses
          type: string
          description: The addresses of the pool.
          jsonPath: .spec.addresses
        - name: Total
          type: integer
          description: The number of allocatable addresses.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: The number that are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: The number that are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: An IP pool for the IPAddressClaims in one namespace.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required:
                - addresses
                - prefix
              x-kubernetes-validations:
                - rule: self.addresses.all(entry, entry.contains(':') == self.addresses[0].contains(':'))
                  message: a pool has either IPv4 or IPv6. Use a pool for each
                - rule: "!has(self.excludedAddresses) || self.excludedAddresses.all(entry,
                    entry.contains(':') == self.addresses[0].contains(':'))"
                  message: excludedAddresses must be of the same IP version as addresses
                - rule: "!has(self.gateway) || self.gateway == '' ||
                    self.gateway.contains(':') == self.addresses[0].contains(':')"
                  message: gateway must be of the same IP version as addresses
                - rule: self.prefix <= 32 || self.addresses[0].contains(':')
                  message: prefix must be 0 to 32 for IPv4
              properties:
                addresses:
                  type: array
                  description: Addresses, CIDRs, and ranges such as 10.0.0.5-10.0.0.9, all in one subnet. Each
                    claim gets the lowest free address.
                  minItems: 1
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                prefix:
                  type: integer
                  description: The prefix length of the subnet.
                  minimum: 0
                  maximum: 128
                gateway:
                  type: string
                  description: The gateway of the subnet, which is never allocated.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                allocateReservedIPAddresses:
                  type: boolean
                  description: Whether the subnet's network address and IPv4 broadcast address can be
                    allocated.
                excludedAddresses:
                  type: array
                  description: Addresses that are never allocated, in the same format as `addresses`.
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                addressReuseGracePeriodSeconds:
                  type: integer
                  description: Seconds after a claim is deleted before its address can be reused.
                  minimum: 0
                  maximum: 2147483647
            status:
              type: object
              description: The pool's usage and conditions, written by the controller.
              properties:
                ipAddresses:
                  type: object
                  description: Usage counts, capped at 2^63 - 1.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: The number of allocatable addresses.
                    free:
                      type: integer
                      format: int64
                      description: The number of additional claims that the pool can serve.
                    used:
                      type: integer
                      format: int64
                      description: The number of allocations.
                    outOfRange:
                      type: integer
                      format: int64
                      description: The number of allocations that are no longer within the pool's ranges.
                conditions:
                  type: array
                  description: The Ready condition is true if the pool serves claims. Otherwise its message
                    gives the reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
                  items:
                    type: object
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: The type of the condition.
                      status:
                        type: string
                        description: The status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: A machine-readable reason for the status.
                      message:
                        type: string
                        description: A human-readable explanation of the status.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The `metadata.generation` that the condition is based on.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition last changed its status.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: globalinclusterippools.ipam.cluster.x-k8s.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-cluster-api
    cluster.x-k8s.io/provider: ipam-in-cluster
    clusterctl.cluster.x-k8s.io: ''
    clusterctl.cluster.x-k8s.io/move-hierarchy: ''
spec:
  group: ipam.cluster.x-k8s.io
  scope: Cluster
  names:
    kind: GlobalInClusterIPPool
    listKind: GlobalInClusterIPPoolList
    singular: globalinclusterippool
    plural: globalinclusterippools
    categories:
      - cluster-api
  versions:
    - name: v1alpha2
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Addresses
          type: string
          description: The addresses of the pool.
          jsonPath: .spec.addresses
        - name: Total
          type: integer
          description: The number of allocatable addresses.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: The number that are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: The number that are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: An IP pool for the IPAddressClaims in all namespaces.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required:
                - addresses
                - prefix
              x-kubernetes-validations:
                - rule: self.addresses.all(entry, entry.contains(':') == self.addresses[0].contains(':'))
                  message: a pool has either IPv4 or IPv6. Use a pool for each
                - rule: "!has(self.excludedAddresses) || self.excludedAddresses.all(entry,
                    entry.contains(':') == self.addresses[0].contains(':'))"
                  message: excludedAddresses must be of the same IP version as addresses
                - rule: "!has(self.gateway) || self.gateway == '' ||
                    self.gateway.contains(':') == self.addresses[0].contains(':')"
                  message: gateway must be of the same IP version as addresses
                - rule: self.prefix <= 32 || self.addresses[0].contains(':')
                  message: prefix must be 0 to 32 for IPv4
              properties:
                addresses:
                  type: array
                  description: Addresses, CIDRs, and ranges such as 10.0.0.5-10.0.0.9, all in one subnet. Each
                    claim gets the lowest free address.
                  minItems: 1
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                prefix:
                  type: integer
                  description: The prefix length of the subnet.
                  minimum: 0
                  maximum: 128
                gateway:
                  type: string
                  description: The gateway of the subnet, which is never allocated.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                allocateReservedIPAddresses:
                  type: boolean
                  description: Whether the subnet's network address and IPv4 broadcast address can be
                    allocated.
                excludedAddresses:
                  type: array
                  description: Addresses that are never allocated, in the same format as `addresses`.
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                addressReuseGracePeriodSeconds:
                  type: integer
                  description: Seconds after a claim is deleted before its address can be reused.
                  minimum: 0
                  maximum: 2147483647
            status:
              type: object
              description: The pool's usage and conditions, written by the controller.
              properties:
                ipAddresses:
                  type: object
                  description: Usage counts, capped at 2^63 - 1.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: The number of allocatable addresses.
                    free:
                      type: integer
                      format: int64
                      description: The number of additional claims that the pool can serve.
                    used:
                      type: integer
                      format: int64
                      description: The number of allocations.
                    outOfRange:
                      type: integer
                      format: int64
                      description: The number of allocations that are no longer within the pool's ranges.
                conditions:
                  type: array
                  description: The Ready condition is true if the pool serves claims. Otherwise its message
                    gives the reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
                  items:
                    type: object
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: The type of the condition.
                      status:
                        type: string
                        description: The status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: A machine-readable reason for the status.
                      message:
                        type: string
                        description: A human-readable explanation of the status.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The `metadata.generation` that the condition is based on.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition last changed its status.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: inclusterprefixpools.ipam.cluster.x-k8s.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-cluster-api
    cluster.x-k8s.io/provider: ipam-in-cluster
    clusterctl.cluster.x-k8s.io: ''
    clusterctl.cluster.x-k8s.io/move-hierarchy: ''
spec:
  group: ipam.cluster.x-k8s.io
  scope: Namespaced
  names:
    kind: InClusterPrefixPool
    listKind: InClusterPrefixPoolList
    singular: inclusterprefixpool
    plural: inclusterprefixpools
    categories:
      - cluster-api
  versions:
    - name: v1alpha2
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Prefixes
          type: string
          description: The blocks of the pool.
          jsonPath: .spec.prefixes
        - name: Total
          type: integer
          description: The number of allocatable blocks.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: The number that are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: The number that are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: A pool of IPv6 blocks for the IPAddressClaims in one namespace.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required:
                - prefixes
              x-kubernetes-validations:
                - rule: self.prefixes.all(entry, entry.contains(':') && entry.contains('/'))
                  message: prefixes must be IPv6 CIDRs such as fd00::/48
                - rule: "!has(self.gateway) || self.gateway == '' || self.gateway.contains(':')"
                  message: gateway must be an IPv6 address
              properties:
                prefixes:
                  type: array
                  description: IPv6 CIDRs. Each claim gets the lowest free block.
                  minItems: 1
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                allocationPrefixLength:
                  type: integer
                  description: The prefix length of the blocks that claims get.
                  minimum: 1
                  maximum: 128
                  default: 64
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: allocationPrefixLength cannot change. Create another pool
                gateway:
                  type: string
                  description: The gateway that is returned to each claim. It may be inside a block.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                excludedPrefixes:
                  type: array
                  description: Addresses, CIDRs and ranges. Blocks that overlap them are never allocated.
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
            status:
              type: object
              description: The pool's usage and conditions, written by the controller.
              properties:
                ipAddresses:
                  type: object
                  description: Usage counts, capped at 2^63 - 1.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: The number of allocatable blocks.
                    free:
                      type: integer
                      format: int64
                      description: The number of additional claims that the pool can serve.
                    used:
                      type: integer
                      format: int64
                      description: The number of allocations.
                    outOfRange:
                      type: integer
                      format: int64
                      description: The number of allocations that are no longer within the pool's ranges.
                conditions:
                  type: array
                  description: The Ready condition is true if the pool serves claims. Otherwise its message
                    gives the reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
                  items:
                    type: object
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: The type of the condition.
                      status:
                        type: string
                        description: The status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: A machine-readable reason for the status.
                      message:
                        type: string
                        description: A human-readable explanation of the status.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The `metadata.generation` that the condition is based on.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition last changed its status.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: globalinclusterprefixpools.ipam.cluster.x-k8s.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-cluster-api
    cluster.x-k8s.io/provider: ipam-in-cluster
    clusterctl.cluster.x-k8s.io: ''
    clusterctl.cluster.x-k8s.io/move-hierarchy: ''
spec:
  group: ipam.cluster.x-k8s.io
  scope: Cluster
  names:
    kind: GlobalInClusterPrefixPool
    listKind: GlobalInClusterPrefixPoolList
    singular: globalinclusterprefixpool
    plural: globalinclusterprefixpools
    categories:
      - cluster-api
  versions:
    - name: v1alpha2
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Prefixes
          type: string
          description: The blocks of the pool.
          jsonPath: .spec.prefixes
        - name: Total
          type: integer
          description: The number of allocatable blocks.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: The number that are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: The number that are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: A pool of IPv6 blocks for the IPAddressClaims in all namespaces.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required:
                - prefixes
              x-kubernetes-validations:
                - rule: self.prefixes.all(entry, entry.contains(':') && entry.contains('/'))
                  message: prefixes must be IPv6 CIDRs such as fd00::/48
                - rule: "!has(self.gateway) || self.gateway == '' || self.gateway.contains(':')"
                  message: gateway must be an IPv6 address
              properties:
                prefixes:
                  type: array
                  description: IPv6 CIDRs. Each claim gets the lowest free block.
                  minItems: 1
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                allocationPrefixLength:
                  type: integer
                  description: The prefix length of the blocks that claims get.
                  minimum: 1
                  maximum: 128
                  default: 64
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: allocationPrefixLength cannot change. Create another pool
                gateway:
                  type: string
                  description: The gateway that is returned to each claim. It may be inside a block.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                excludedPrefixes:
                  type: array
                  description: Addresses, CIDRs and ranges. Blocks that overlap them are never allocated.
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
            status:
              type: object
              description: The pool's usage and conditions, written by the controller.
              properties:
                ipAddresses:
                  type: object
                  description: Usage counts, capped at 2^63 - 1.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: The number of allocatable blocks.
                    free:
                      type: integer
                      format: int64
                      description: The number of additional claims that the pool can serve.
                    used:
                      type: integer
                      format: int64
                      description: The number of allocations.
                    outOfRange:
                      type: integer
                      format: int64
                      description: The number of allocations that are no longer within the pool's ranges.
                conditions:
                  type: array
                  description: The Ready condition is true if the pool serves claims. Otherwise its message
                    gives the reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
                  items:
                    type: object
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: The type of the condition.
                      status:
                        type: string
                        description: The status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: A machine-readable reason for the status.
                      message:
                        type: string
                        description: A human-readable explanation of the status.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The `metadata.generation` that the condition is based on.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition last changed its status.
---
# RBAC permissions for the Deployment weaveipam-controller. Without them, it ignores these claims.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-cluster-api
  labels:
    app.kubernetes.io/name: weaveipam-cluster-api
rules:
  - apiGroups: [ipam.cluster.x-k8s.io]
    resources: [ipaddressclaims]
    verbs: [get, list, watch, patch]
  - apiGroups: [ipam.cluster.x-k8s.io]
    resources: [ipaddresses]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [ipam.cluster.x-k8s.io]
    resources: [inclusterippools, globalinclusterippools, inclusterprefixpools, globalinclusterprefixpools]
    verbs: [list, watch, patch]
  - apiGroups: [ipam.cluster.x-k8s.io]
    resources:
      - ipaddressclaims/status
      - inclusterippools/status
      - globalinclusterippools/status
      - inclusterprefixpools/status
      - globalinclusterprefixpools/status
    verbs: [patch]
  # Some clusters require this permission to set blockOwnerDeletion in owner references.
  - apiGroups: [ipam.cluster.x-k8s.io]
    resources:
      - ipaddressclaims/finalizers
      - inclusterippools/finalizers
      - globalinclusterippools/finalizers
      - inclusterprefixpools/finalizers
      - globalinclusterprefixpools/finalizers
    verbs: [update]
  # To skip the claims of paused Clusters, and to keep the addresses of Machines that still run.
  - apiGroups: [cluster.x-k8s.io]
    resources: [clusters, machines]
    verbs: [list, watch]
  # To read the namespace annotation that selects an address space.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # To emit events that explain why a claim has no address.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - clusters.cluster.x-k8s.io
      - machines.cluster.x-k8s.io
      - ipaddressclaims.ipam.cluster.x-k8s.io
      - inclusterippools.ipam.cluster.x-k8s.io
      - globalinclusterippools.ipam.cluster.x-k8s.io
      - inclusterprefixpools.ipam.cluster.x-k8s.io
      - globalinclusterprefixpools.ipam.cluster.x-k8s.io
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-cluster-api
  labels:
    app.kubernetes.io/name: weaveipam-cluster-api
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-cluster-api
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
