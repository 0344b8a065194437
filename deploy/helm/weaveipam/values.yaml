# If false, the chart installs nothing. A parent chart can use this value as its `condition`.
enabled: true

image:
  # The image without a tag. A packaged chart defaults to the image of its release, and the chart in a
  # checkout to an image that you load directly onto the nodes.
  repository: weaveipam
  # Defaults to the chart's version. An older minor release is rejected, because its flags differ.
  tag: ""
  # Pins the image to a digest, in the form sha256:...
  digest: ""
  # Always, IfNotPresent or Never. If empty, the Kubernetes default applies.
  pullPolicy: ""

# Image pull Secrets in kube-system, such as [{name: registry}].
imagePullSecrets: []

# k3s, rke2, talos, microk8s or openshift. Selects that distribution's pod CIDR and CNI directories.
distribution: ""

# The API server's host name or IP address. Set it if nodes cannot reach the API server's Service address.
k8sServiceHost: ""
k8sServicePort: 6443

podNetwork:
  # If false, the cluster keeps its pod network, and `ranges`, `ipv6Ranges`, `mode` and `mtu` are ignored.
  # Daemons then run only if services, secondaryNetworks, netbox, grpc or monitoring is enabled.
  # Defaults to true if the cluster evidently has no pod network, or if a value such as `ranges` needs one.
  # Otherwise a first install requires a value.
  enabled: null
  # The pod CIDRs, such as [10.244.0.0/16, "fd00:32::/64"].
  # Defaults to the distribution's pod CIDR, or else 10.32.0.0/13.
  ranges: []
  # IPv6 CIDRs that are added to `ranges` for dual stack, such as ["fd00:32::/64"].
  ipv6Ranges: []
  # How packets reach other nodes: vxlan, direct or auto. Defaults to the mode in `config`, or else vxlan.
  mode: ""
  # The MTU of the tunnel and of new pods. 0 uses the MTU in `config`, or else detects it automatically.
  mtu: 0
  # The directories for CNI binaries and CNI configuration on the nodes.
  # They default to the distribution's directories, or else /opt/cni/bin and /etc/cni/net.d.
  cniBinDir: ""
  cniConfDir: ""
  # Additional settings for config.toml, such as {log_level: debug, routes: {masquerade: false}}.
  settings: {}
  # A complete config.toml: --set-file podNetwork.config=config.toml
  # Its pools replace `ranges` and the distribution's pod CIDR. Other values override its settings.
  config: ""
  # Encrypts gossip with the keys in your Secret weaveipam-keys. If false, the daemons generate a key.
  ownKeys: false
  # Live migration from Flannel, Calico or Weave Net: both networks run, and new pods use weaveipam only on
  # nodes with the label weaveipam.io/pod-network=true. Follow docs/migration/live.md.
  migration: false

# Host ports on each node. Weave Net uses 6781 to 6784. Choose the ports at install time, because nodes with
# different tunnel ports cannot reach each other's pods during a rollout.
ports:
  # Gossip between daemons, TCP and UDP.
  gossip: 6783
  # The daemon's health probes and metrics.
  http: 6784
  # The VXLAN tunnel, UDP.
  tunnel: 6785
  # The controller's health probes, on localhost.
  controller: 6786

# The DaemonSet and its pods. `controller`, `netbox` and `grpc` accept all of these settings too.
daemonSet:
  # weaveipam's other pods need a daemon on their node, so they inherit this selector and the nodeAffinity.
  nodeSelector: {}
  affinity: {}
  # If empty, the daemons tolerate all taints. For the other pods, tolerations are added to the defaults.
  tolerations: []
  priorityClassName: ""
  labels: {}
  annotations: {}
  podLabels: {}
  podAnnotations: {}
  # Extra arguments for the first container, such as [--log-level=debug].
  # To configure the `routes` container, use podNetwork.settings.
  extraArgs: []
  # These use the syntax of a pod spec, and apply to all containers except init containers.
  extraEnv: []
  extraVolumeMounts: []
  extraVolumes: []

controller:
  # The replicas elect a leader, so only one is active at a time.
  replicas: 2
  # How long a deleted node's daemon must be unreachable before it is removed, such as 5m. Defaults to 60s.
  grace: ""
  # Name patterns of the daemons that run on hosts outside Kubernetes, such as ["db-*"].
  outside: []

# Enforces NetworkPolicies for the pods of the pod network.
networkPolicy:
  # Defaults to true for a new pod network, and wherever weaveipam, its kube-router or K3s enforces policies.
  # Any other migration or upgrade, and `helm template`, require a value, so that no policy takes effect by
  # surprise.
  enabled: null

# Assigns and announces external IPs for Services of type LoadBalancer.
services:
  enabled: false
  # Each pool has a name and the fields of a WeavePool's spec. `services` is required, and usually layer2:
  #   - {name: lan, ranges: [192.0.2.200-192.0.2.219], services: layer2}
  pools: []
  # Lets nodes announce addresses despite the label node.kubernetes.io/exclude-from-external-load-balancers.
  announceFromControlPlane: false
  # Lets pools with `services: bgp` advertise their addresses through FRR-K8s, which you install yourself.
  bgp:
    enabled: false
    # The namespace of FRR-K8s. If it came with MetalLB, that is MetalLB's namespace.
    namespace: frr-k8s-system
  # Installs the CRD for PureLB's ServiceGroups.
  groups: false
  # The settings `without-class`, `other-classes` and `group-namespaces` in the ConfigMap weaveipam-services.
  settings: {}

# IPAM for the secondary interfaces that Multus adds to pods.
secondaryNetworks:
  # Installs the IPAM plugin, and creates pools for the ranges of NetworkAttachmentDefinitions.
  enabled: false
  # Also serves networks whose IPAM type is whereabouts. Follow docs/migration.md before you enable it.
  replaceWhereabouts: false

# IPAM for Cluster API and Metal3 machines.
claims:
  clusterApi: false
  metal3: false
  # Installs a validating webhook that rejects invalid pools.
  webhook: false
  # For sites with overlapping subnets: `namespace` or `pool` gives each namespace or pool its own
  # address space.
  addressSpaces: shared

# Serves Nephio's NetworkInstance, IPPrefix and IPClaim resources.
networkInstances:
  enabled: false

# Grows pools from NetBox prefixes, and mirrors allocations to NetBox.
# Requires the Secret weaveipam-netbox, with the API token under `token`.
netbox:
  enabled: false
  # The complete netbox.toml: --set-file netbox.config=netbox.toml
  config: ""
  # CA certificates in PEM format, which the chart passes as `ca_file`: --set-file netbox.caBundle=ca.crt
  caBundle: ""
  # Use ClusterFirstWithHostNet if NetBox is a Service in this cluster.
  dnsPolicy: Default

# Serves k8s-ipam gRPC clients at weaveipam-grpc.kube-system:9999, without TLS.
grpc:
  enabled: false
  # Only pods in these namespaces may call the server.
  namespaces: [nephio-system]

monitoring:
  # Serves Prometheus metrics on `ports.http` of each node, without authentication.
  enabled: false
  # Adds a PodMonitor and alerts for the Prometheus Operator, and a Grafana dashboard.
  operator: false
  # Labels for those three resources, such as {release: prometheus}.
  labels: {}

# Overrides resource requests and limits by container name: weaveipam, routes, cni-install, cni-restore,
# controller, daemon (the sidecar of a controller-only install), netbox and grpc. For example:
#   weaveipam: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 512Mi}}
resources: {}

# Installs the CRDs that are shared with Cluster API, Metal3, Nephio and PureLB, unless they already exist.
# `helm template` cannot query the cluster, so with it, set this to false if another project installed them.
sharedDefinitions: true

# Stops weaveipam, and removes its routes, binaries and data from each node whose pods no longer use it.
# Set it before `helm uninstall` to remove weaveipam permanently.
# WARNING: this deletes the pools and allocations that are stored on the nodes, and cannot be undone.
cleanNodes: false
