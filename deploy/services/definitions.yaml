# The CRD for PureLB's ServiceGroups, in versions v1 and v2.
#
#   kubectl apply -f deploy/services/definitions.yaml
#
# You can apply it over PureLB's own CRD without losing groups. `kubectl delete -f` would delete all groups.
#
# Both versions have the same fields, so conversion is lossless. Only one default differs: a `local` group
# that was written or stored as v1 gets `announce: auto`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicegroups.purelb.io
  annotations:
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  group: purelb.io
  scope: Namespaced
  names:
    kind: ServiceGroup
    listKind: ServiceGroupList
    singular: servicegroup
    plural: servicegroups
    shortNames: [sg, sgs]
  versions:
    - name: v2
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns: &columns
        - {name: Announce, type: string, jsonPath: .status.announce}
        - {name: IPAM, type: string, jsonPath: .status.ipam}
        - {name: Allocated-V4, type: integer, jsonPath: .status.allocatedIPv4}
        - {name: Allocated-V6, type: integer, jsonPath: .status.allocatedIPv6}
        - {name: State, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Addresses, type: string, priority: 1, jsonPath: .status.addresses}
        - {name: Available-V4, type: integer, priority: 1, jsonPath: .status.availableIPv4}
        - {name: Available-V6, type: integer, priority: 1, jsonPath: .status.availableIPv6}
        - {name: Namespaces, type: string, priority: 1, jsonPath: .spec.namespaces}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          type: object
          description: An address pool for Services of type LoadBalancer.
          required: [spec]
          properties:
            spec:
              type: object
              description: Specify exactly one of local, remote, external and netbox.
              properties:
                local:
                  type: object
                  description: Layer 2 mode, in which one node responds to ARP and NDP for each address.
                  properties:
                    announce:
                      type: string
                      description: With "auto", addresses outside a node's subnets are announced as remote.
                      enum: [local, auto]
                    pool: &pool
                      type: string
                      description: A CIDR, or a range such as 192.0.2.10-192.0.2.19. All addresses are used.
                    subnet: &subnet
                      type: string
                      description: The subnet that contains the pool, as a CIDR.
                    aggregation: &aggregation
                      type: string
                      description: The prefix length on the interface, such as /32, or "default".
                    v4pool: &range
                      type: object
                      description: A single range, which is used after the ranges in the list for its IP
                        family.
                      required: [pool, subnet]
                      properties:
                        pool: *pool
                        subnet: *subnet
                        aggregation: *aggregation
                    v6pool: *range
                    v4pools: &ranges
                      type: array
                      description: Address ranges, in the order in which they are used.
                      items: *range
                    v6pools: *ranges
                    skipIPv6DAD: &skip
                      type: boolean
                      description: Whether nodes skip IPv6 duplicate address detection.
                    multiPool: &multi
                      type: boolean
                      description: Whether each Service gets one address from every range.
                    balancePools: &balance
                      type: boolean
                      description: Whether the range with the fewest Services is used first.
                remote: &remote
                  type: object
                  description: All nodes have each address, for your own BGP daemon to advertise.
                  properties:
                    v4pool: *range
                    v6pool: *range
                    v4pools: *ranges
                    v6pools: *ranges
                    multiPool: *multi
                    balancePools: *balance
                external: &external
                  type: object
                  description: An external IPAM allocates the addresses, through a gRPC server in the
                    controller's pod.
                  required: [provider, announce]
                  properties:
                    provider:
                      type: string
                      description: The display name of the external IPAM.
                    socket:
                      type: string
                      description: 'The socket of the server. Default: /var/run/purelb/ipam.sock.'
                    announce:
                      type: string
                      description: Whether addresses are announced as in local groups or as in remote groups.
                      enum: [local, remote]
                netbox: &netbox
                  type: object
                  description: Allocates a NetBox tenant's addresses that have the status reserved. The API
                    token is in the Secret netbox-client in this namespace, under the key user-token.
                  required: [url, tenant]
                  properties:
                    url:
                      type: string
                      description: The URL of NetBox, such as https://netbox.example.com/.
                    tenant:
                      type: string
                      description: The slug of the tenant.
                    vrf:
                      type: string
                      description: Allocates only from the VRF with this name, or from the global table if the
                        name is empty. If omitted, an address that is in several VRFs is allocated only once.
                    customFields:
                      type: object
                      description: Values for custom fields that are unset when an address is updated.
                      x-kubernetes-preserve-unknown-fields: true
                    aggregation: *aggregation
                namespaces: &namespaces
                  type: array
                  description: The namespaces whose Services use this group, unless they request another one.
                  items:
                    type: string
                enforceNamespaces: &enforce
                  type: boolean
                  description: Whether these namespaces may only use groups that list them, and no other
                    namespace may use those groups.
                namespaceDefault: &default
                  type: boolean
                  description: Whether this group is chosen if several groups list a namespace.
            status: &status
              type: object
              description: The observed state of the group, written by the controller.
              properties:
                announce: {type: string, description: 'Local, Remote or Auto.'}
                ipam: {type: string, description: The IPAM that allocates the addresses.}
                addresses: {type: array, items: {type: string}, description: The ranges.}
                boundNamespaces: {type: array, items: {type: string}, description: The namespaces in use.}
                allocatedIPv4: &used {type: integer, format: int64, description: Addresses in use.}
                allocatedIPv6: *used
                availableIPv4: &free {type: integer, format: int64, description: 'Free addresses, if known.'}
                availableIPv6: *free
                pendingReleases:
                  type: integer
                  description: The Services whose addresses the external IPAM has not released yet.
                conditions:
                  type: array
                  description: The Ready condition is true if the group can be used. Otherwise its message
                    gives the reason.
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
    - name: v1
      served: true
      storage: false
      subresources:
        status: {}
      additionalPrinterColumns: *columns
      schema:
        openAPIV3Schema:
          type: object
          description: An address pool for Services of type LoadBalancer.
          required: [spec]
          properties:
            spec:
              type: object
              description: Specify exactly one of local, remote, external and netbox.
              properties:
                local:
                  type: object
                  description: Addresses in a node's subnets are announced as local, and all others as remote.
                  properties:
                    announce:
                      type: string
                      description: With "local", addresses outside the nodes' subnets are also announced as
                        local.
                      enum: [local, auto]
                      default: auto
                    pool: *pool
                    subnet: *subnet
                    aggregation: *aggregation
                    v4pool: *range
                    v6pool: *range
                    v4pools: *ranges
                    v6pools: *ranges
                    skipIPv6DAD: *skip
                    multiPool: *multi
                    balancePools: *balance
                remote: *remote
                external: *external
                netbox: *netbox
                namespaces: *namespaces
                enforceNamespaces: *enforce
                namespaceDefault: *default
            status: *status
