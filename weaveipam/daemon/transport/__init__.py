"""
The sockets through which daemons exchange packets, and the addresses that those sockets use.

Start with `transport`, which combines `udp` and `streams`.
"""
