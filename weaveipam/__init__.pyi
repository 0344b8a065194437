# The public names for type checkers and editors. `__init__.py` loads them when they are first used.

from weaveipam.client.async_client import AsyncClient as AsyncClient
from weaveipam.client.errors import ConflictError as ConflictError
from weaveipam.client.errors import DaemonError as DaemonError
from weaveipam.client.errors import ExhaustedError as ExhaustedError
from weaveipam.client.errors import ForbiddenError as ForbiddenError
from weaveipam.client.errors import IncompleteError as IncompleteError
from weaveipam.client.errors import InUseError as InUseError
from weaveipam.client.errors import InvalidRequestError as InvalidRequestError
from weaveipam.client.errors import NoAnswerError as NoAnswerError
from weaveipam.client.errors import NoSuchPoolError as NoSuchPoolError
from weaveipam.client.errors import NotFoundError as NotFoundError
from weaveipam.client.errors import NotOwnerError as NotOwnerError
from weaveipam.client.errors import NotReadyError as NotReadyError
from weaveipam.client.errors import OverloadedError as OverloadedError
from weaveipam.client.errors import RefusedError as RefusedError
from weaveipam.client.errors import TlsError as TlsError
from weaveipam.client.errors import UnauthorizedError as UnauthorizedError
from weaveipam.client.errors import UnreachableError as UnreachableError
from weaveipam.client.results import Address as Address
from weaveipam.client.results import AddressRange as AddressRange
from weaveipam.client.results import Allocation as Allocation
from weaveipam.client.results import Change as Change
from weaveipam.client.results import Dns as Dns
from weaveipam.client.results import History as History
from weaveipam.client.results import HistoryEntry as HistoryEntry
from weaveipam.client.results import Lookup as Lookup
from weaveipam.client.results import Pool as Pool
from weaveipam.client.results import PoolUsage as PoolUsage
from weaveipam.client.results import Route as Route
from weaveipam.client.results import SilentMember as SilentMember
from weaveipam.client.sync_client import Client as Client

__version__: str
