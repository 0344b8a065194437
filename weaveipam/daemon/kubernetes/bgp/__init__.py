"""
Advertises the Service addresses of `bgp` pools through FRR-K8s.

The operator writes a *template*: an FRRConfiguration that selects no node, and lists whole pools. Each daemon
keeps a *copy* of it that selects only its own node, and lists only the addresses that the node should
advertise.

The obvious alternative is one shared FRRConfiguration for the sessions, and one for each node's addresses.
But FRR-K8s needs the session settings in both, and its webhook refuses a configuration in which they differ,
so neither object could ever be edited.

Unlike an address on an interface, a copy does not expire. It keeps working while the daemon restarts or
cannot reach the API server, and someone has to delete it: the daemon if its template or pool is gone, the
controller if its Node is gone, and Kubernetes if the Role that owns it is gone. While the daemon is
down, the controller also removes the addresses that the node can no longer serve.
"""
