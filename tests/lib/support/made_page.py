"""Shows the web UI of an invented cluster in a real browser."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from aiohttp import web

from support.browser import Page, browsing
from support.made_cluster import MadeCluster, application
from weaveipam.client.endpoint import Endpoint as DaemonEndpoint
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.http.application import serve
from weaveipam.daemon.http.proxy import application as page_application
from weaveipam.daemon.http.web_ui import Login
from weaveipam.daemon.transport.sockets import listen_tcp

TOKEN = "token"  # noqa: S105 - only for tests


@asynccontextmanager
async def showing(made: MadeCluster, directory: Path) -> AsyncIterator[Page]:
    """Opens the web UI of an invented cluster in a browser."""
    async with AsyncExitStack() as stack:
        runner = web.AppRunner(application(made))
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.UnixSite(runner, str(directory / "api.sock")).start()
        listening = listen_tcp(Endpoint("127.0.0.1", 0))
        api = page_application(DaemonEndpoint(str(directory / "api.sock")), Login(TOKEN, ""))
        serving = await serve(api, [listening])
        stack.push_async_callback(serving.cleanup)
        page = await stack.enter_async_context(browsing(directory / "browser"))
        await page.open(f"http://127.0.0.1:{listening.getsockname()[1]}/#token={TOKEN}")
        await page.wait("document.querySelector('#map-box')?.hidden === false")
        yield page
        assert [problem for problem in page.problems if " 401 " not in problem] == []
