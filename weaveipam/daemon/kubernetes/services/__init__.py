"""
Elects the node that announces each Service address. `weaveipam routes` on that node then announces it.

Every daemon runs the same election. `README.md` follows one address through the modules.
"""
