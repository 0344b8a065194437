"""
The `weaveipam routes` process, which runs beside the daemon and configures the node's kernel.

It maintains the routes to other nodes' pods, the VXLAN tunnel and the firewall rules, and announces Service
addresses. Start with `main` for the reconcile loop. ARCHITECTURE.md shows the layers of this package.
"""
