# The CRDs for WeavePool and WeaveReservation. `kubectl explain weavepool.spec` describes the settings, and
# docs/kubernetes/pools.md explains how to use them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: weavepools.weaveipam.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  group: weaveipam.io
  scope: Cluster
  names:
    kind: WeavePool
    listKind: WeavePoolList
    singular: weavepool
    plural: weavepools
    shortNames: [wp]
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Ranges
          type: string
          jsonPath: .status.ranges
        - name: Size
          type: string
          description: The number of allocatable addresses, for IPv4 and IPv6.
          jsonPath: .status.size
        - name: Used
          type: string
          jsonPath: .status.used
        - name: Free
          type: string
          jsonPath: .status.free
        - name: State
          type: string
          description: Ready, Disabled, Deleting, ChangeWaits, or the reason why the spec was rejected.
          jsonPath: .status.conditions[?(@.type=="Ready")].reason
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
        - name: Message
          type: string
          priority: 1
          jsonPath: .status.conditions[?(@.type=="Ready")].message
        - name: Serves
          type: string
          jsonPath: .status.serves
      schema:
        openAPIV3Schema:
          type: object
          description: An IP address pool, as listed by `weaveipam pools`. Deleting the resource deletes the
            pool once none of its addresses is in use.
          required: [spec]
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              description: The pool's settings. Each change replaces all settings, so omitted ones revert to
                their defaults. A change requires a quorum of the electors (voting members), and the owners of
                any addresses that it removes from the pool.
              properties:
                # `make generate` writes the following lines from the settings of pools.
                name:
                  description: The name of the pool, if it differs from the name of the object. Immutable.
                  type: string
                  maxLength: 63
                  pattern: ^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$
                ranges:
                  description: CIDRs such as 10.32.0.0/16, ranges such as 10.32.0.5-10.32.0.9, or single
                    addresses. IPv4 and IPv6 can be mixed.
                  type: array
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$
                network:
                  description: 'The pool''s address space. Pools in different networks may overlap. Immutable.
                    Default: the network "default".'
                  type: string
                  maxLength: 63
                  pattern: ^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$
                gateway:
                  description: 'The gateway for pods, which is never allocated. "none" means no gateway. A
                    pool with several subnets can have several gateways, separated by commas. Default: the
                    first usable address of each CIDR of a new pool.'
                  type: string
                  pattern: ^(none|[0-9a-fA-F:.]+(, ?[0-9a-fA-F:.]+)*)$
                prefixLength:
                  description: 'The prefix length of the subnet that contains the ranges. Default: the
                    CIDR''s.'
                  type: integer
                  minimum: 0
                  maximum: 128
                setAside:
                  description: 'Whether network and broadcast addresses are excluded. Default: true for
                    CIDRs.'
                  type: boolean
                exclude:
                  description: Addresses and ranges that are never allocated.
                  type: array
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$
                reserve:
                  description: Addresses and ranges that are assigned only as static IPs, to a request for
                    that exact address. To reserve individual addresses, you can also create a
                    WeaveReservation.
                  type: array
                  items:
                    type: string
                    maxLength: 79
                    pattern: ^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$
                preallocate:
                  description: 'Static IPs by pod or Service, as NAMESPACE/NAME: one address, or one per IP
                    family. No other pod or Service gets them.'
                  type: object
                  additionalProperties:
                    type: array
                    maxItems: 2
                    items:
                      type: string
                dns:
                  description: DNS settings that pods get with their address.
                  type: object
                  properties:
                    nameservers:
                      description: The IP addresses of the DNS servers.
                      type: array
                      items:
                        type: string
                    domain:
                      description: The pods' DNS domain.
                      type: string
                    search:
                      description: DNS search domains.
                      type: array
                      items:
                        type: string
                    options:
                      description: Resolver options, as in resolv.conf.
                      type: array
                      items:
                        type: string
                routes:
                  description: Routes that pods get with their address.
                  type: array
                  items:
                    type: object
                    required: [dst]
                    properties:
                      dst:
                        type: string
                        description: The destination, a CIDR.
                      gw:
                        type: string
                        description: The gateway. Defaults to the pool's gateway.
                vlan:
                  description: The VLAN that pods get with their address.
                  type: integer
                  minimum: 1
                  maximum: 4094
                labels:
                  description: Labels of the pool, by which requests can select it.
                  type: object
                  additionalProperties:
                    type: string
                services:
                  description: Makes this a pool for LoadBalancer Services instead of pods. In "layer2" mode,
                    one node responds to ARP and NDP for each address. In "local" mode, that node also adds
                    the address to its interface. In "bgp" mode, nodes advertise the address through FRR-K8s.
                    In "remote" mode, all nodes have the address, for a BGP daemon on the hosts to advertise.
                    "auto" uses "local" for addresses in one of the node's subnets. With "none", the
                    controller assigns the addresses, and no node announces them.
                  type: string
                  enum: [layer2, bgp, local, remote, auto, none]
                serviceSelector:
                  description: A label selector for the Services that the pool serves.
                  type: string
                announcerSelector:
                  description: A label selector for the nodes that announce the pool's Service addresses.
                    Defaults to nodeSelector.
                  type: string
                announcerInterfaces:
                  description: The interfaces on which nodes announce layer 2 addresses, as names or as
                    regular expressions for whole names. By default, all.
                  type: array
                  items:
                    type: string
                preferredAnnouncers:
                  description: A label selector for the nodes that announce layer 2 addresses whenever one of
                    them can. Other nodes take over at a failure, and hand the addresses back afterwards.
                  type: string
                rebalance:
                  description: Whether a layer 2 address returns to its home node, which spreads the addresses
                    without breaking a connection. If false, an address moves only when its node cannot keep
                    it. Defaults to true.
                  type: boolean
                fastFailover:
                  description: Whether a layer 2 address fails over after its node has not responded for 0.5
                    seconds instead of 2.6. Each failover resets open connections, which would otherwise
                    survive a brief outage.
                  type: boolean
                masquerade:
                  description: 'Whether traffic from its pods to other networks is masqueraded (SNAT) to the
                    node''s address. Default: the "masquerade" setting in the [routes] table, which defaults
                    to true.'
                  type: boolean
                nodeSelector:
                  description: A label selector for the nodes that the pool serves. Selectors use the syntax
                    of `kubectl -l`, for example "zone in (a, b), !gpu".
                  type: string
                namespaceSelector:
                  description: A label selector for the namespaces that the pool serves. Other namespaces
                    cannot request it.
                  type: string
                podSelector:
                  description: A label selector for the pods that the pool serves.
                  type: string
                restricted:
                  description: Whether all selectors also apply to pods and Services that request this pool,
                    or one of its addresses. Otherwise only namespaceSelector does.
                  type: boolean
                manual:
                  description: Whether the pool serves only pods and Services that request it, or one of its
                    addresses.
                  type: boolean
                pods:
                  description: If false, the pod network does not route the pool, and pods get its addresses
                    only on request.
                  type: boolean
                disabled:
                  description: Whether the pool has stopped allocating. Pods keep their existing addresses.
                  type: boolean
                limit:
                  description: The maximum number of addresses per IP family that the pool allocates. Quote
                    numbers of 2^63 or more.
                  x-kubernetes-int-or-string: true
                  pattern: ^[1-9][0-9]*$
                  minimum: 1
                nodeLimit:
                  description: The maximum number of addresses per IP family that one node allocates. Quote
                    numbers of 2^63 or more.
                  x-kubernetes-int-or-string: true
                  pattern: ^[1-9][0-9]*$
                  minimum: 1
                perNode:
                  description: Assigns one block to each node. Specify one prefix length per IP family, such
                    as "/24".
                  type: array
                  maxItems: 2
                  items:
                    type: string
                    pattern: ^/?[0-9]{1,3}$
                podCIDR:
                  description: Whether each node uses the spec.podCIDRs of its Node as its block.
                  type: boolean
                blockSize:
                  description: Transfers addresses between nodes in whole blocks, which keeps routing tables
                    small. Specify one prefix length per IP family, such as "/26". A busy node owns several
                    blocks.
                  type: array
                  maxItems: 2
                  items:
                    type: string
                    pattern: ^/?[0-9]{1,3}$
                order:
                  description: The allocation order. "spread" (the default) allocates any free address, and
                    "sequential" allocates the lowest free address of the whole pool.
                  type: string
                  enum: [spread, sequential]
                cooldown:
                  description: 'Seconds for which a released address is reused only if no other is free.
                    Default: 30.'
                  type: integer
                  minimum: 0
                  maximum: 31536000
                kind:
                  description: Allows the pool to be nested in another pool. Immutable.
                  type: string
                  enum: [aggregate, network, pool, loopback]
                subnets:
                  description: Additional ranges, each with its own settings, which override the pool's.
                  type: array
                  items:
                    type: object
                    required: [range]
                    properties:
                      range:
                        description: A CIDR, a range such as 10.32.0.5-10.32.0.9, or a single address.
                        type: string
                        maxLength: 79
                        pattern: ^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$
                      gateway:
                        description: 'The gateway for pods, which is never allocated. "none" means no gateway.
                          A pool with several subnets can have several gateways, separated by commas. Default:
                          the first usable address of each CIDR of a new pool.'
                        type: string
                        pattern: ^(none|[0-9a-fA-F:.]+(, ?[0-9a-fA-F:.]+)*)$
                      prefixLength:
                        description: 'The prefix length of the subnet that contains the ranges. Default: the
                          CIDR''s.'
                        type: integer
                        minimum: 0
                        maximum: 128
                      setAside:
                        description: 'Whether network and broadcast addresses are excluded. Default: true for
                          CIDRs.'
                        type: boolean
                      exclude:
                        description: Addresses and ranges that are never allocated.
                        type: array
                        items:
                          type: string
                          maxLength: 79
                          pattern: ^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$
                      reserve:
                        description: Addresses and ranges that are assigned only as static IPs, to a request
                          for that exact address. To reserve individual addresses, you can also create a
                          WeaveReservation.
                        type: array
                        items:
                          type: string
                          maxLength: 79
                          pattern: ^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$
                      dns:
                        description: DNS settings that pods get with their address.
                        type: object
                        properties:
                          nameservers:
                            description: The IP addresses of the DNS servers.
                            type: array
                            items:
                              type: string
                          domain:
                            description: The pods' DNS domain.
                            type: string
                          search:
                            description: DNS search domains.
                            type: array
                            items:
                              type: string
                          options:
                            description: Resolver options, as in resolv.conf.
                            type: array
                            items:
                              type: string
                      routes:
                        description: Routes that pods get with their address.
                        type: array
                        items:
                          type: object
                          required: [dst]
                          properties:
                            dst:
                              type: string
                              description: The destination, a CIDR.
                            gw:
                              type: string
                              description: The gateway. Defaults to the pool's gateway.
                      vlan:
                        description: The VLAN that pods get with their address.
                        type: integer
                        minimum: 1
                        maximum: 4094
                # End of the generated lines.
            status:
              type: object
              description: The observed state of the pool, written by the controller.
              properties:
                observedGeneration:
                  type: integer
                  format: int64
                  description: The `metadata.generation` that the controller last observed.
                cluster:
                  type: string
                  description: The ID of the weaveipam cluster that has the pool.
                conditions:
                  type: array
                  description: The Ready condition is true if the spec has been applied. Otherwise its message
                    gives the reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type:
                        type: string
                        description: The type of the condition.
                      status:
                        type: string
                        description: The status of the condition.
                        enum: ['True', 'False', Unknown]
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
                draining:
                  type: array
                  description: Ranges that were removed from the spec, and remain in the pool until unused.
                  items:
                    type: string
                reserved:
                  type: array
                  description: The pool's addresses that are reserved by WeaveReservations.
                  items:
                    type: string
                ranges:
                  type: string
                  description: The first few ranges, for display.
                serves:
                  type: string
                  description: What the pool is for, for display. It is Pods, Machines, or Services with their
                    mode, such as Services/layer2.
                size:
                  type: string
                  description: The number of allocatable addresses, for display. Large numbers are rounded, so
                    programs should read `ipv4` and `ipv6`.
                used:
                  type: string
                  description: The number of allocated addresses, for display.
                free:
                  type: string
                  description: The number of available addresses, for display.
                ipv4:
                  type: object
                  description: Cluster-wide counts of IPv4 addresses.
                  properties:
                    size:
                      type: integer
                      format: int64
                      description: The number of allocatable addresses.
                    used:
                      type: integer
                      format: int64
                      description: The number of allocated addresses.
                    free:
                      type: integer
                      format: int64
                      description: The number of addresses that are available to any request.
                    cooling:
                      type: integer
                      format: int64
                      description: The number of released addresses that are in their cooldown.
                    unreachable:
                      type: integer
                      format: int64
                      description: The number of addresses that are owned by unreachable nodes.
                ipv6:
                  type: object
                  description: Cluster-wide counts of IPv6 addresses. They are strings, because they can
                    exceed 64 bits.
                  properties:
                    size:
                      type: string
                      description: The number of allocatable addresses.
                    used:
                      type: string
                      description: The number of allocated addresses.
                    free:
                      type: string
                      description: The number of addresses that are available to any request.
                    cooling:
                      type: string
                      description: The number of released addresses that are in their cooldown.
                    unreachable:
                      type: string
                      description: The number of addresses that are owned by unreachable nodes.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: weavereservations.weaveipam.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  group: weaveipam.io
  scope: Cluster
  names:
    kind: WeaveReservation
    listKind: WeaveReservationList
    singular: weavereservation
    plural: weavereservations
    shortNames: [wr]
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Addresses
          type: string
          jsonPath: .status.addresses
        - name: Pools
          type: string
          jsonPath: .status.pools
        - name: State
          type: string
          description: Reserved, or the reason why the addresses are not reserved.
          jsonPath: .status.conditions[?(@.type=="Ready")].reason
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
          description: Reserves addresses, so that they are assigned only as static IPs. Pods that already
            have one of the addresses keep it.
          required: [spec]
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
            spec:
              type: object
              description: The reserved addresses.
              required: [addresses]
              properties:
                addresses:
                  type: array
                  description: Addresses, CIDRs, and ranges such as 10.32.0.5-10.32.0.9.
                  minItems: 1
                  maxItems: 1000
                  items:
                    type: string
                    maxLength: 79
                    pattern: '^[0-9a-fA-F:.]+((/| *- *)[0-9a-fA-F:.]+)?$'
                network:
                  type: string
                  description: The network that contains the addresses. Defaults to the network "default".
                  maxLength: 63
                  pattern: '^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$'
            status:
              type: object
              description: The observed state of the reservation, written by the controller.
              properties:
                observedGeneration:
                  type: integer
                  format: int64
                  description: The `metadata.generation` that the controller last observed.
                conditions:
                  type: array
                  description: The Ready condition is true if the spec has been applied. Otherwise its message
                    gives the reason.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, message, lastTransitionTime]
                    properties:
                      type:
                        type: string
                        description: The type of the condition.
                      status:
                        type: string
                        description: The status of the condition.
                        enum: ['True', 'False', Unknown]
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
                addresses:
                  type: string
                  description: The first few addresses, for display.
                pools:
                  type: string
                  description: The names of the pools that contain the addresses, separated by commas.
