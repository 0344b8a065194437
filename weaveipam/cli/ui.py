"""The `weaveipam ui` command, which serves the web UI on localhost and proxies its requests to a daemon."""

from __future__ import annotations

import asyncio
import secrets
import socket

import click

from weaveipam.cli.common import Failure, ask, client, common
from weaveipam.client import api
from weaveipam.system.signals import stop_event

HOST = "127.0.0.1"
HINT = (
    "Open the URL that `weaveipam ui` printed. It works only once, so restart the command for another "
    "browser."
)


@common("weaveipam ui", "weaveipam ui --port 8480")
@click.command()
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    metavar="N",
    help="Listen on this port. Default: a random free port.",
)
def ui(*, port: int) -> None:
    """
    Serve a read-only web UI for the cluster on localhost.

    The command prints a single-use login URL. Press Ctrl-C to stop it.
    """
    ask(api.STATUS)  # fails early, with advice, if the daemon is unreachable
    try:
        with socket.create_server((HOST, port)) as listener:
            asyncio.run(_serve(listener))
    except OSError as error:
        raise Failure(f"cannot listen on {HOST}:{port}: {error.strerror}. Specify another --port.") from None


async def _serve(listener: socket.socket) -> None:
    """Serves the web UI until the process receives a stop signal."""
    # These imports are slow, so they are deferred to keep --help fast.
    from weaveipam.daemon.http.application import serve  # noqa: PLC0415 - see above
    from weaveipam.daemon.http.proxy import application  # noqa: PLC0415 - see above
    from weaveipam.daemon.http.web_ui import Login  # noqa: PLC0415 - see above

    token = secrets.token_urlsafe(24)
    stopped = stop_event()
    server = await serve(application(client().endpoint, Login(token, HINT, once=True)), [listener])
    try:
        # Browsers do not send the URL fragment, so the token does not appear in any log.
        print(f"http://{HOST}:{listener.getsockname()[1]}/#token={token}", flush=True)
        await stopped.wait()
    finally:
        await server.cleanup()
