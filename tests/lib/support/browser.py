"""Controls a headless Chromium through its remote debugging protocol, without another package."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp

from simulations.testbeds.waiting import WaitTimeoutError, async_wait_until

START_S = 30.0
"""How long the browser may take to start on a busy machine."""
WAIT_S = 20.0
"""How long a page may take to show what a test waits for."""
MESSAGE_BYTES_MAX = 64 << 20
"""The largest message from the browser, which is a screenshot."""

KEYS = {
    "Enter": 13,
    "Escape": 27,
    "Tab": 9,
    "ArrowLeft": 37,
    "ArrowUp": 38,
    "ArrowRight": 39,
    "ArrowDown": 40,
}
"""The codes of keys that type no letter."""


def chromium() -> str | None:
    """Returns the path of the browser's binary, or None if this machine has no Chromium."""
    return shutil.which("chromium") or shutil.which("chromium-browser")


class NavigatedError(Exception):
    """The page navigated to another URL while a command ran."""


class Page:
    """A page of the browser."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._numbers = count(1)
        self.problems: list[str] = []
        """Errors in the browser's console, including violations of the security policy."""
        self.requested: list[str] = []
        """The URLs of all requests that the page has made."""

    async def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Sends a command of the protocol, and returns its result."""
        number = next(self._numbers)
        await self._socket.send_json({"id": number, "method": method, "params": parameters})
        while True:
            message = json.loads((await self._socket.receive(WAIT_S)).data)
            if message.get("id") == number:
                if "navigated" in message.get("error", {}).get("message", ""):
                    raise NavigatedError
                assert "error" not in message, message
                result: dict[str, Any] = message["result"]
                return result
            self._note(message.get("method"), message.get("params", {}))

    def _note(self, event: str | None, told: dict[str, Any]) -> None:
        match event:
            case "Log.entryAdded" if told["entry"]["level"] == "error":
                self.problems.append(f"{told['entry']['text']} {told['entry'].get('url', '')}")
            case "Runtime.exceptionThrown":
                details = told["exceptionDetails"]
                self.problems.append(details.get("exception", {}).get("description", details["text"]))
            case "Network.requestWillBeSent":
                self.requested.append(told["request"]["url"])

    async def open(self, url: str) -> None:
        """Navigates to a URL."""
        await self.call("Page.navigate", url=url)

    async def evaluate(self, expression: str) -> Any:
        """The value of a JavaScript expression; promises are awaited."""
        told = await self.call(
            "Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True
        )
        assert "exceptionDetails" not in told, told["exceptionDetails"]
        return told["result"].get("value")

    async def text(self, selector: str = "body") -> str:
        """The visible text of an element, or "" if there is no such element."""
        return str(await self.evaluate(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''"))

    async def wait(self, expression: str, wait_s: float = WAIT_S) -> Any:
        """Waits until an expression is true, and returns its value."""
        evaluate = partial(self.evaluate, expression)
        try:
            return await async_wait_until(evaluate, expression, ignoring=NavigatedError, timeout_s=wait_s)
        except WaitTimeoutError as error:
            error.add_note(f"The page shows: {await self.text()}")
            raise

    async def wait_text(self, wanted: str, selector: str = "body") -> None:
        """Waits until an element shows this text."""
        shown = f"(document.querySelector({json.dumps(selector)})?.innerText ?? '')"
        await self.wait(f"{shown}.includes({json.dumps(wanted)})")

    async def wait_content(self, wanted: str, selector: str = "body") -> None:
        """Waits until an element contains this text, which may be hidden, as in a closed problem."""
        content = f"document.querySelector({json.dumps(selector)})?.textContent"
        await self.wait(f"{content}?.includes({json.dumps(wanted)})")

    async def in_sight(self, selector: str) -> list[str]:
        """Returns the texts of the elements that are fully in the window, and not scrolled out of a box."""
        texts: list[str] = await self.evaluate(
            f"[...document.querySelectorAll({json.dumps(selector)})].filter(e => {{"
            " const b = e.getBoundingClientRect(), x = b.x + b.width / 2;"
            " const edges = [[b.left + 3, b.y + b.height / 2], [b.right - 3, b.y + b.height / 2],"
            " [x, b.top + 1], [x, b.bottom - 2]];"
            " return edges.every(at => e.contains(document.elementFromPoint(...at)));"
            " }).map(e => e.innerText.trim())"
        )
        return texts

    async def click(self, selector: str) -> None:
        """Clicks the middle of an element with the mouse."""
        x, y = await self.point(selector)
        for kind in ("mousePressed", "mouseReleased"):
            await self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    async def hover(self, selector: str) -> None:
        """Moves the mouse to the middle of an element."""
        x, y = await self.point(selector)
        await self.call("Input.dispatchMouseEvent", type="mouseMoved", x=x, y=y)

    async def point(self, selector: str) -> tuple[float, float]:
        """Scrolls an element into view and returns its middle."""
        name = json.dumps(selector)
        box = await self.wait(
            f"(() => {{ const e = document.querySelector({name});"
            " if (!e || document.readyState != 'complete') return null;"  # a style sheet may still move it
            " e.scrollIntoView({block: 'center', behavior: 'instant'}); const b = e.getBoundingClientRect();"
            " return [b.x + b.width / 2, b.y + b.height / 2]; })()"
        )
        return box[0], box[1]

    async def type(self, text: str) -> None:
        """Types into the focused element."""
        await self.call("Input.insertText", text=text)

    async def press(self, key: str) -> None:
        """Presses and releases a key."""
        code = KEYS.get(key, ord(key[0].upper()))
        letter = {"text": "\r" if key == "Enter" else key} if key == "Enter" or len(key) == 1 else {}
        await self.call(
            "Input.dispatchKeyEvent", type="keyDown", key=key, windowsVirtualKeyCode=code, **letter
        )
        await self.call("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=code)

    async def look(
        self, width: int = 1280, height: int = 900, *, dark: bool = False, phone: bool = False
    ) -> None:
        """Sets the size of the window, and light or dark mode."""
        await self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=2 if phone else 1,
            mobile=phone,
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[scheme])

    async def screenshot(self, path: Path, *, whole: bool = False) -> None:
        """Writes a PNG file of the window, or of the whole page."""
        shot = await self.call(
            "Page.captureScreenshot", captureBeyondViewport=whole, **await self._clip(whole)
        )
        await asyncio.to_thread(path.write_bytes, base64.b64decode(shot["data"]))

    async def _clip(self, whole: bool) -> dict[str, Any]:
        if not whole:
            return {}
        size = (await self.call("Page.getLayoutMetrics"))["cssContentSize"]
        return {"clip": {**size, "scale": 1}}


@asynccontextmanager
async def browsing(profile: Path) -> AsyncIterator[Page]:
    """Starts a browser with a new profile in this directory, and stops it at the end."""
    program = chromium()
    assert program is not None, "the test asks for a browser first"
    root = ["--no-sandbox"] if os.geteuid() == 0 else []
    async with AsyncExitStack() as stack:
        process = await asyncio.create_subprocess_exec(
            program,
            *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-dev-shm-usage"),
            *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
            *("--remote-debugging-port=0", f"--user-data-dir={profile}", "--hide-scrollbars", *root),
            "--disable-lcd-text",  # coloured edges make screenshots much larger
            "about:blank",
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
        stack.push_async_callback(_end, process)
        port = await _port(profile / "DevToolsActivePort", process)
        client = await stack.enter_async_context(aiohttp.ClientSession())
        async with client.get(f"http://127.0.0.1:{port}/json/list") as listed:
            targets = await listed.json()
        address = next(target["webSocketDebuggerUrl"] for target in targets if target["type"] == "page")
        socket = await stack.enter_async_context(client.ws_connect(address, max_msg_size=MESSAGE_BYTES_MAX))
        page = Page(socket)
        for domain in ("Page", "Runtime", "Log", "Network"):
            await page.call(f"{domain}.enable")
        yield page


async def _port(file: Path, process: asyncio.subprocess.Process) -> int:
    """The port on which the browser listens. The browser writes it to a file."""
    await async_wait_until(lambda: _lines(file) or process.returncode is not None, timeout_s=START_S)
    assert process.returncode is None, "Chromium did not start"
    return int(_lines(file)[0])


def _lines(file: Path) -> list[str]:
    """The lines of a file, or none if it does not exist yet."""
    return file.read_text().splitlines() if file.exists() else []


async def _end(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        process.terminate()
    await process.wait()
