# The CRDs of Metal3's pools, claims and addresses (ipam.metal3.io/v1alpha1), compatible with its IP address
# manager.
#
#   kubectl apply -f deploy/claims/metal3.yaml
#
# `kubectl delete -f` would delete the CRDs and all their resources. To uninstall, see docs/cluster-api.md. No
# kustomization includes this file, so that `kubectl delete -k` keeps all pools.
#
# `clusterctl move` moves resources that belong to a Cluster if their CRD has the clusterctl label.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ippools.ipam.metal3.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
    cluster.x-k8s.io/v1beta1: v1beta1
    clusterctl.cluster.x-k8s.io: ""
spec:
  group: ipam.metal3.io
  scope: Namespaced
  names:
    kind: IPPool
    listKind: IPPoolList
    singular: ippool
    plural: ippools
    shortNames: [ipp, ippool, m3ipp, m3ippool, m3ippools, metal3ipp, metal3ippool, metal3ippools]
    categories: [cluster-api]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Cluster
          type: string
          description: The Cluster that the pool belongs to.
          jsonPath: .metadata.labels.cluster\.x-k8s\.io/cluster-name
        - name: Ready
          type: string
          description: Whether claims can get addresses. `kubectl describe` shows the reason.
          jsonPath: .status.conditions[?(@.type=="Ready")].status
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema:
        openAPIV3Schema:
          type: object
          description: An IP pool for the claims in one namespace.
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required: [namePrefix]
              x-kubernetes-validations:
                - rule: self.namePrefix == oldSelf.namePrefix
                  message: namePrefix cannot change, because the names of address objects begin with it.
                - rule: self.allocationStrategy == oldSelf.allocationStrategy
                  message: allocationStrategy cannot change. Create another pool.
              properties:
                clusterName:
                  type: string
                  description: A Cluster in the same namespace. While it is paused, no claim gets an address.
                namePrefix:
                  type: string
                  description: The prefix for the names of address resources.
                  minLength: 1
                allocationStrategy:
                  type: string
                  description: Whether the lowest free address of a range is allocated, or a random one. In
                    both cases, the first range with a free address is used.
                  enum: [sequential, random]
                  default: sequential
                pools:
                  type: array
                  description: Address ranges, in the order in which they are used.
                  items:
                    type: object
                    description: An address range. Either `start` or `subnet` is required.
                    x-kubernetes-validations:
                      - rule: has(self.start) || has(self.end) || has(self.subnet)
                        message: A range needs start or subnet.
                    properties:
                      start:
                        type: string
                        description: 'The first address. Default: the address in `subnet` plus one.'
                        anyOf: [{format: ipv4}, {format: ipv6}]
                      end:
                        type: string
                        description: 'The last address. Default: the last one of `subnet`.'
                        anyOf: [{format: ipv4}, {format: ipv6}]
                      subnet:
                        type: string
                        description: A CIDR such as 192.168.0.0/24, which must contain the addresses.
                        format: cidr
                      prefix:
                        type: integer
                        description: The prefix length of the subnet. Defaults to `spec.prefix`.
                        maximum: 128
                      gateway:
                        type: string
                        description: The gateway. Defaults to `spec.gateway`. It can be allocated to a claim
                          unless you preallocate it.
                        anyOf: [{format: ipv4}, {format: ipv6}]
                      dnsServers:
                        type: array
                        description: DNS servers. Defaults to `spec.dnsServers`.
                        items:
                          type: string
                          anyOf: [{format: ipv4}, {format: ipv6}]
                preAllocations:
                  type: object
                  description: Static IPs by claim name. No other claim gets them.
                  additionalProperties:
                    type: string
                    anyOf: [{format: ipv4}, {format: ipv6}]
                prefix:
                  type: integer
                  description: The prefix length of the subnet.
                  maximum: 128
                gateway:
                  type: string
                  description: The gateway that is returned with each address.
                  anyOf: [{format: ipv4}, {format: ipv6}]
                dnsServers:
                  type: array
                  description: The DNS servers that are returned with each address.
                  items:
                    type: string
                    anyOf: [{format: ipv4}, {format: ipv6}]
            status:
              type: object
              properties:
                lastUpdated:
                  type: string
                  format: date-time
                  description: When an address was last allocated or released.
                indexes:
                  type: object
                  description: The allocated addresses by claim name.
                  additionalProperties:
                    type: string
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type:
                        type: string
                        description: The type of the condition, which is always Ready.
                      status:
                        type: string
                        enum: ["True", "False", Unknown]
                      reason:
                        type: string
                        description: A machine-readable reason for the status.
                      message:
                        type: string
                        description: A human-readable explanation of the status, and of any fix.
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
  name: ipclaims.ipam.metal3.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
    cluster.x-k8s.io/v1beta1: v1beta1
    clusterctl.cluster.x-k8s.io: ""
spec:
  group: ipam.metal3.io
  scope: Namespaced
  names:
    kind: IPClaim
    listKind: IPClaimList
    singular: ipclaim
    plural: ipclaims
    shortNames: [ipc, ipclaim, m3ipc, m3ipclaim, m3ipclaims, metal3ipc, metal3ipclaim, metal3ipclaims]
    categories: [cluster-api]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Pool
          type: string
          jsonPath: .spec.pool.name
        - name: Address
          type: string
          description: The name of the IPAddress resource.
          jsonPath: .status.address.name
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Error
          type: string
          priority: 1
          jsonPath: .status.errorMessage
      schema:
        openAPIV3Schema:
          type: object
          description: A request for one address from an IPPool. The annotation `ipAddress` requests a
            specific address.
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required: [pool]
              properties:
                pool:
                  type: object
                  description: The IPPool to allocate from. Immutable.
                  required: [name]
                  x-kubernetes-map-type: atomic
                  x-kubernetes-validations:
                    - rule: >-
                        self.name == oldSelf.name &&
                        (has(self.__namespace__) ? self.__namespace__ : '') ==
                        (has(oldSelf.__namespace__) ? oldSelf.__namespace__ : '') &&
                        (has(self.kind) ? self.kind : '') == (has(oldSelf.kind) ? oldSelf.kind : '')
                      message: pool cannot change. Create another claim.
                  properties:
                    apiVersion:
                      type: string
                    kind:
                      type: string
                    namespace:
                      type: string
                    name:
                      type: string
                      minLength: 1
                    uid:
                      type: string
                    resourceVersion:
                      type: string
                    fieldPath:
                      type: string
            status:
              type: object
              properties:
                address:
                  type: object
                  description: The IPAddress that was allocated to the claim.
                  x-kubernetes-map-type: atomic
                  properties:
                    apiVersion:
                      type: string
                    kind:
                      type: string
                    namespace:
                      type: string
                    name:
                      type: string
                    uid:
                      type: string
                    resourceVersion:
                      type: string
                    fieldPath:
                      type: string
                errorMessage:
                  type: string
                  description: Why the claim has no address yet.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipaddresses.ipam.metal3.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
    cluster.x-k8s.io/v1beta1: v1beta1
    clusterctl.cluster.x-k8s.io: ""
spec:
  group: ipam.metal3.io
  scope: Namespaced
  names:
    kind: IPAddress
    listKind: IPAddressList
    singular: ipaddress
    plural: ipaddresses
    shortNames:
      [ipa, ipaddress, m3ipa, m3ipaddress, m3ipaddresses, metal3ipa, metal3ipaddress, metal3ipaddresses]
    categories: [metal3]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      additionalPrinterColumns:
        - name: Address
          type: string
          jsonPath: .spec.address
        - name: Claim
          type: string
          jsonPath: .spec.claim.name
        - name: Pool
          type: string
          jsonPath: .spec.pool.name
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
      schema:
        openAPIV3Schema:
          type: object
          description: An allocated address. If you create an IPAddress yourself, no claim gets its address.
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              required: [address, claim, pool]
              properties:
                address:
                  type: string
                  description: The IP address. Immutable.
                  anyOf: [{format: ipv4}, {format: ipv6}]
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: address cannot change.
                pool:
                  type: object
                  description: The IPPool that contains the address. Immutable.
                  required: [name]
                  x-kubernetes-map-type: atomic
                  x-kubernetes-validations:
                    - rule: >-
                        self.name == oldSelf.name &&
                        (has(self.__namespace__) ? self.__namespace__ : '') ==
                        (has(oldSelf.__namespace__) ? oldSelf.__namespace__ : '') &&
                        (has(self.kind) ? self.kind : '') == (has(oldSelf.kind) ? oldSelf.kind : '')
                      message: pool cannot change.
                  properties:
                    apiVersion:
                      type: string
                    kind:
                      type: string
                    namespace:
                      type: string
                    name:
                      type: string
                      minLength: 1
                    uid:
                      type: string
                    resourceVersion:
                      type: string
                    fieldPath:
                      type: string
                claim:
                  type: object
                  description: The IPClaim that the address is allocated to. Immutable.
                  required: [name]
                  x-kubernetes-map-type: atomic
                  x-kubernetes-validations:
                    - rule: >-
                        self.name == oldSelf.name &&
                        (has(self.__namespace__) ? self.__namespace__ : '') ==
                        (has(oldSelf.__namespace__) ? oldSelf.__namespace__ : '') &&
                        (has(self.kind) ? self.kind : '') == (has(oldSelf.kind) ? oldSelf.kind : '')
                      message: claim cannot change.
                  properties:
                    apiVersion:
                      type: string
                    kind:
                      type: string
                    namespace:
                      type: string
                    name:
                      type: string
                      minLength: 1
                    uid:
                      type: string
                    resourceVersion:
                      type: string
                    fieldPath:
                      type: string
                prefix:
                  type: integer
                  description: The prefix length of the subnet.
                  maximum: 128
                gateway:
                  type: string
                  description: The gateway of the subnet.
                  anyOf: [{format: ipv4}, {format: ipv6}]
                dnsServers:
                  type: array
                  description: The DNS servers of the subnet.
                  items:
                    type: string
                    anyOf: [{format: ipv4}, {format: ipv6}]
---
# RBAC permissions for the Deployment weaveipam-controller. Without them, it ignores Metal3 resources.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-metal3
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # The controller never deletes pools, but some clusters require `delete` to set a pool's owner reference.
  - apiGroups: [ipam.metal3.io]
    resources: [ippools]
    verbs: [list, watch, patch, delete]
  # Metal3 pools also serve Cluster API claims.
  - apiGroups: [ipam.metal3.io, ipam.cluster.x-k8s.io]
    resources: [ipclaims, ipaddressclaims]
    verbs: [get, list, watch, patch]
  - apiGroups: [ipam.metal3.io, ipam.cluster.x-k8s.io]
    resources: [ipaddresses]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [ipam.metal3.io, ipam.cluster.x-k8s.io]
    resources: [ippools/status, ipclaims/status, ipaddressclaims/status]
    verbs: [patch]
  # Some clusters require this permission to set blockOwnerDeletion in owner references.
  - apiGroups: [ipam.metal3.io, ipam.cluster.x-k8s.io]
    resources: [ippools/finalizers, ipclaims/finalizers, ipaddressclaims/finalizers]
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
      - ippools.ipam.metal3.io
      - ipclaims.ipam.metal3.io
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-metal3
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-metal3
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
