"""
The response types of the HTTP API, shared by the daemon and its clients.

`make generate` copies the types and their docstrings to `openapi.json`, and expands placeholders such as
`$causes`. A daemon of the previous release omits the newest fields, so read those with `get`.
"""

from weaveipam.client.responses.allocations import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.cluster import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.common import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.configuration import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.descriptions import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.members import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.policies import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.pools import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.routing import *  # noqa: F403 - avoids repeating every name
from weaveipam.client.responses.state import *  # noqa: F403 - avoids repeating every name
