"""
The kubectl plugin `kubectl weaveipam`, which works through the user's kubectl.

Users install the plugin as one script, `weaveipam/cli/kubectl_plugin.py`, which `make generate` concatenates
from these modules. They must therefore run on Python 3.9, which macOS provides, and import only the standard
library, each other and `config.cluster_facts`, with `from MODULE import NAME`. No two modules may define the
same global name.
"""
