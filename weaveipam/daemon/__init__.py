"""The process `weaveipam agent`: sockets, disk, clock and log. It performs the effects of the core."""
