"""The `weaveipam grpc` command, which runs the gRPC API server alongside a daemon."""

from __future__ import annotations

import asyncio
import grp
import sys
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict, Unpack

import click

from weaveipam.cli.common import Failure, client, common, failing_on
from weaveipam.cli.flags import log_format_of, log_format_option, parse_endpoint_option
from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:
    from weaveipam.core.protocol.values import Endpoint
    from weaveipam.integrations.grpc.main import ServerSettings

GROUP_MAX = (1 << 32) - 2
"""The highest valid GID. The next value is `(gid_t) -1`, which tells `chown` to leave the group unchanged."""
PURELB_SOCKET = Path("/var/run/purelb/ipam.sock")
_PATH = click.Path(path_type=Path)


class _Options(TypedDict):
    """The values of the command's options."""

    listen: Path | None
    group: int | None
    tcp: Endpoint | None
    tls_cert: Path | None
    tls_key: Path | None
    client_ca: Path | None
    client_token: Path | None
    insecure_nephio: Endpoint | None
    nephio_namespaces: tuple[str, ...]
    expire_claims: bool
    max_calls: int


def _parse_group(_context: click.Context, _option: click.Parameter, value: str | None) -> int | None:
    """Converts the value of `--group`, which is a group name or a number, to a GID."""
    if value is None:
        return None
    if value.isdecimal() and int(value) <= GROUP_MAX:
        return int(value)
    try:
        return grp.getgrnam(value).gr_gid
    except KeyError:
        raise click.BadParameter(f"this host has no group {value!r}. Specify a numeric GID") from None


@common(
    "weaveipam grpc --listen /run/weaveipam/grpc.sock",
    "weaveipam grpc --tcp 0.0.0.0:6791 --tls-cert tls.crt --tls-key tls.key --client-ca ca.crt",
)
@click.command()
@click.option(
    "--listen",
    metavar="PATH",
    type=_PATH,
    help=f"Listen on this Unix socket. Default if no TCP port is set: {PURELB_SOCKET}, which PureLB uses.",
)
@click.option(
    "--group",
    metavar="GROUP",
    callback=_parse_group,
    help="Also allow this group (name or GID) to use the socket. Default: only the current user and root.",
)
@click.option(
    "--tcp", metavar="HOST:PORT", callback=parse_endpoint_option, help="Listen on this TCP address, with TLS."
)
@click.option("--tls-cert", metavar="FILE", type=_PATH, help="Server certificate for --tcp, in PEM format.")
@click.option("--tls-key", metavar="FILE", type=_PATH, help="Private key for --tls-cert.")
@click.option(
    "--client-ca", metavar="FILE", type=_PATH, help="Require client certificates signed by this CA."
)
@click.option(
    "--client-token", metavar="FILE", type=_PATH, help="Require clients to send the token in this file."
)
@click.option(
    "--insecure-nephio",
    metavar="HOST:PORT",
    callback=parse_endpoint_option,
    help="Listen on this address without TLS, for k8s-ipam clients. Anyone who can reach it can modify "
    "network instances.",
)
@click.option(
    "--nephio-namespace",
    "nephio_namespaces",
    metavar="NAME",
    multiple=True,
    help="Allow only pods in this namespace to use --insecure-nephio. Can be repeated.",
)
@click.option(
    "--expire-claims",
    is_flag=True,
    help="Delete k8s-ipam API claims when they expire. Use this only if clients refresh their claims.",
)
@click.option(
    "--max-calls",
    default=600,
    show_default=True,
    metavar="N",
    type=click.IntRange(min=1),
    help="Maximum number of concurrent calls, and also of streams. Further calls are rejected.",
)
@log_format_option
def grpc(*, log_format: str | None, **options: Unpack[_Options]) -> None:
    """
    Run the gRPC API server.

    The server implements weaveipam's own API, PureLB's external service groups, and the API of Nokia's
    k8s-ipam. It requires a daemon and the weaveipam[grpc] extra, and logs to standard error.
    """
    # These imports are slow, so they are deferred to keep --help fast.
    from weaveipam.core.protocol.effects import Level  # noqa: PLC0415 - see above
    from weaveipam.daemon.log import Reporter  # noqa: PLC0415 - see above

    try:
        from weaveipam.integrations.grpc.main import run  # noqa: PLC0415 - see above
    except ImportError as error:
        raise Failure(
            f"this command needs the extra weaveipam[grpc] ({error}). "
            f"Install it: {sys.executable} -m pip install 'weaveipam[grpc]'"
        ) from None
    with failing_on(WeaveipamError):
        asyncio.run(
            run(_build_settings(options), Reporter(log_format_of(log_format), Level.INFO, sys.stderr))
        )


def _build_settings(options: _Options) -> ServerSettings:
    """Builds the server settings from the options. Raises `click.UsageError` if options conflict."""
    from weaveipam.integrations.grpc.main import ServerSettings  # noqa: PLC0415 - requires the grpc extra
    from weaveipam.integrations.grpc.tls import TlsPort  # noqa: PLC0415 - requires the grpc extra

    tcp, listen, plain = None, options["listen"], options["insecure_nephio"]
    certificate, key = options["tls_cert"], options["tls_key"]
    client_files = options["client_ca"], options["client_token"]
    if options["tcp"] is not None:
        if certificate is None or key is None:
            raise click.UsageError("--tcp always uses TLS. Set --tls-cert and --tls-key")
        tcp = TlsPort(options["tcp"], certificate, key, *client_files)
    elif any((certificate, key, *client_files)):
        raise click.UsageError("certificates and tokens apply only to a TCP port. Set --tcp HOST:PORT")
    if listen is None and tcp is None and plain is None:
        listen = PURELB_SOCKET
    if listen is None and options["group"] is not None:
        raise click.UsageError("--group is for a unix socket. Set --listen PATH")
    if plain is None and options["nephio_namespaces"]:
        raise click.UsageError(
            "--nephio-namespace is for the port without TLS. Set --insecure-nephio HOST:PORT"
        )
    return ServerSettings(
        daemon=client().endpoint,
        listen=listen,
        group=options["group"],
        tcp=tcp,
        insecure_nephio=plain,
        nephio_namespaces=options["nephio_namespaces"],
        expire_claims=options["expire_claims"],
        calls_max=options["max_calls"],
    )
