# Pools for the machines of Cluster API, and the rights to serve their claims:
#
#   kubectl apply -f deploy/claims/cluster-api.yaml
#
# `kubectl delete -f` would delete all pools with their definitions.  To uninstall, see docs/cluster-api.md.
# No kustomization includes this file, so that `kubectl delete -k` keeps all pools.
#
# API groups and fields are those of the in-cluster provider, so existing objects work.  Cluster API itself
# brings the definitions of IPAddressClaims and IPAddresses.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: inclusterippools.ipam.cluster.x-k8s.io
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
          description: How many addresses claims can get.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: How many of them are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: How many are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: Addresses for the IPAddressClaims of a namespace.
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
                  description: Addresses, CIDRs, and ranges such as 10.0.0.5-10.0.0.9, of one network.
                    Claims get the lowest free one.
                  minItems: 1
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                prefix:
                  type: integer
                  description: The prefix length of the network.
                  minimum: 0
                  maximum: 128
                gateway:
                  type: string
                  description: The gateway of the network. No claim gets it.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                allocateReservedIPAddresses:
                  type: boolean
                  description: Whether claims can get the first address of the network and, with IPv4,
                    the last one.
                excludedAddresses:
                  type: array
                  description: Addresses that no claim gets, written as in addresses.
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                addressReuseGracePeriodSeconds:
                  type: integer
                  description: Seconds from the deletion of a claim until another one can have its address.
                  minimum: 0
                  maximum: 2147483647
            status:
              type: object
              description: How many addresses are in use. The controller writes it.
              properties:
                ipAddresses:
                  type: object
                  description: Counts. Larger numbers than 2^63 - 1 are shown as this one.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: How many addresses the pool has for claims.
                    free:
                      type: integer
                      format: int64
                      description: How many claims can still be served.
                    used:
                      type: integer
                      format: int64
                      description: How many claims have one.
                    outOfRange:
                      type: integer
                      format: int64
                      description: How many of these are no longer in the pool.
                conditions:
                  type: array
                  description: Ready is true if claims get addresses of this pool. Otherwise its message
                    says why not.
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
                        description: The name of the condition.
                      status:
                        type: string
                        description: Whether it holds.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: One word for programs.
                      message:
                        type: string
                        description: A sentence for people.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The generation of the object that the condition is about.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition began to hold, or stopped.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: globalinclusterippools.ipam.cluster.x-k8s.io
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
          description: How many addresses claims can get.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: How many of them are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: How many are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: Addresses for the IPAddressClaims of all namespaces.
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
                  description: Addresses, CIDRs, and ranges such as 10.0.0.5-10.0.0.9, of one network.
                    Claims get the lowest free one.
                  minItems: 1
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                prefix:
                  type: integer
                  description: The prefix length of the network.
                  minimum: 0
                  maximum: 128
                gateway:
                  type: string
                  description: The gateway of the network. No claim gets it.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                allocateReservedIPAddresses:
                  type: boolean
                  description: Whether claims can get the first address of the network and, with IPv4,
                    the last one.
                excludedAddresses:
                  type: array
                  description: Addresses that no claim gets, written as in addresses.
                  maxItems: 100000
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
                addressReuseGracePeriodSeconds:
                  type: integer
                  description: Seconds from the deletion of a claim until another one can have its address.
                  minimum: 0
                  maximum: 2147483647
            status:
              type: object
              description: How many addresses are in use. The controller writes it.
              properties:
                ipAddresses:
                  type: object
                  description: Counts. Larger numbers than 2^63 - 1 are shown as this one.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: How many addresses the pool has for claims.
                    free:
                      type: integer
                      format: int64
                      description: How many claims can still be served.
                    used:
                      type: integer
                      format: int64
                      description: How many claims have one.
                    outOfRange:
                      type: integer
                      format: int64
                      description: How many of these are no longer in the pool.
                conditions:
                  type: array
                  description: Ready is true if claims get addresses of this pool. Otherwise its message
                    says why not.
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
                        description: The name of the condition.
                      status:
                        type: string
                        description: Whether it holds.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: One word for programs.
                      message:
                        type: string
                        description: A sentence for people.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The generation of the object that the condition is about.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition began to hold, or stopped.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: inclusterprefixpools.ipam.cluster.x-k8s.io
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
          description: How many blocks claims can get.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: How many of them are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: How many are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: Blocks of IPv6 addresses for the IPAddressClaims of a namespace.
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
                  description: IPv6 CIDRs. Each claim gets the lowest free block of them.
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
                  description: The gateway that each claim gets. It can be in a block.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                excludedPrefixes:
                  type: array
                  description: Addresses, CIDRs and ranges. A block that contains one of them is not used.
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
            status:
              type: object
              description: How many blocks are in use. The controller writes it.
              properties:
                ipAddresses:
                  type: object
                  description: Counts. Larger numbers than 2^63 - 1 are shown as this one.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: How many blocks the pool has for claims.
                    free:
                      type: integer
                      format: int64
                      description: How many claims can still be served.
                    used:
                      type: integer
                      format: int64
                      description: How many claims have one.
                    outOfRange:
                      type: integer
                      format: int64
                      description: How many of these are no longer in the pool.
                conditions:
                  type: array
                  description: Ready is true if claims get addresses of this pool. Otherwise its message
                    says why not.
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
                        description: The name of the condition.
                      status:
                        type: string
                        description: Whether it holds.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: One word for programs.
                      message:
                        type: string
                        description: A sentence for people.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The generation of the object that the condition is about.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition began to hold, or stopped.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: globalinclusterprefixpools.ipam.cluster.x-k8s.io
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
          description: How many blocks claims can get.
          jsonPath: .status.ipAddresses.total
        - name: Free
          type: integer
          description: How many of them are free.
          jsonPath: .status.ipAddresses.free
        - name: Used
          type: integer
          description: How many are in use.
          jsonPath: .status.ipAddresses.used
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
      schema:
        openAPIV3Schema:
          type: object
          description: Blocks of IPv6 addresses for the IPAddressClaims of all namespaces.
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
                  description: IPv6 CIDRs. Each claim gets the lowest free block of them.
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
                  description: The gateway that each claim gets. It can be in a block.
                  maxLength: 39
                  pattern: ^[0-9a-fA-F:.]*$
                excludedPrefixes:
                  type: array
                  description: Addresses, CIDRs and ranges. A block that contains one of them is not used.
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+([/-][0-9a-fA-F:.]+)?$
            status:
              type: object
              description: How many blocks are in use. The controller writes it.
              properties:
                ipAddresses:
                  type: object
                  description: Counts. Larger numbers than 2^63 - 1 are shown as this one.
                  required:
                    - total
                    - free
                    - used
                    - outOfRange
                  properties:
                    total:
                      type: integer
                      format: int64
                      description: How many blocks the pool has for claims.
                    free:
                      type: integer
                      format: int64
                      description: How many claims can still be served.
                    used:
                      type: integer
                      format: int64
                      description: How many claims have one.
                    outOfRange:
                      type: integer
                      format: int64
                      description: How many of these are no longer in the pool.
                conditions:
                  type: array
                  description: Ready is true if claims get addresses of this pool. Otherwise its message
                    says why not.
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
                        description: The name of the condition.
                      status:
                        type: string
                        description: Whether it holds.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      reason:
                        type: string
                        description: One word for programs.
                      message:
                        type: string
                        description: A sentence for people.
                      observedGeneration:
                        type: integer
                        format: int64
                        description: The generation of the object that the condition is about.
                      lastTransitionTime:
                        type: string
                        format: date-time
                        description: When the condition began to hold, or stopped.
---
# What the Deployment weaveipam-controller may do with claims.  Without these rights, it leaves them alone.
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
  # Some clusters require this right of programs that make objects wait for the deletion of others.
  - apiGroups: [ipam.cluster.x-k8s.io]
    resources:
      - ipaddressclaims/finalizers
      - inclusterippools/finalizers
      - globalinclusterippools/finalizers
      - inclusterprefixpools/finalizers
      - globalinclusterprefixpools/finalizers
    verbs: [update]
  # Claims of a paused Cluster are left alone.
  - apiGroups: [cluster.x-k8s.io]
    resources: [clusters]
    verbs: [list, watch]
  # An annotation of a namespace gives its pools another address space.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # `kubectl describe` shows why a claim has no address.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - clusters.cluster.x-k8s.io
      - ipaddressclaims.ipam.cluster.x-k8s.io
      - inclusterippools.ipam.cluster.x-k8s.io
      - globalinclusterippools.ipam.cluster.x-k8s.io
      - inclusterprefixpools.ipam.cluster.x-k8s.io
      - globalinclusterprefixpools.ipam.cluster.x-k8s.io
    verbs: [get]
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
