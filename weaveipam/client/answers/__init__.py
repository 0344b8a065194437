"""
The answers of the HTTP API, each declared once. The daemon writes them, and the clients read them.

`make generate` copies types and docstrings to `openapi.json`, and fills in words such as `$causes`.
A daemon of the release before lacks the newest fields, so read those with `get`.
"""

from weaveipam.client.answers.allocations import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.cluster import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.common import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.configuration import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.members import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.pools import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.routing import *  # noqa: F403 - no second list of the names
from weaveipam.client.answers.state import *  # noqa: F403 - no second list of the names
