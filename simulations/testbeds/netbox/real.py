"""
Runs a real NetBox with its PostgreSQL and Redis on loopback. `make netbox` installs NetBox.

The first start takes about ten minutes, because NetBox migrates an empty database. The result is saved in
NetBox's installation directory, and later starts load it.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import wait_until

VARIABLE = "NETBOX_PREFIX"
"""The environment variable for the Python environment in which NetBox is installed."""
START_S = 300.0
"""Seconds to wait for each server to respond."""
WORKERS = 3
"""The number of Gunicorn processes. With several, concurrent requests really compete in the database."""

_CONFIGURATION = """\
ALLOWED_HOSTS = ["127.0.0.1"]
DATABASES = {{"default": {{"NAME": "postgres", "USER": "netbox", "HOST": "{home}", "CONN_MAX_AGE": 300}}}}
_REDIS = {{"HOST": "127.0.0.1", "PORT": {redis_port}}}
REDIS = {{"tasks": {{**_REDIS, "DATABASE": 0}}, "caching": {{**_REDIS, "DATABASE": 1}}}}
SECRET_KEY = "{secret}"
API_TOKEN_PEPPERS = {{1: "{secret}"}}
ISOLATED_DEPLOYMENT = True
"""
_CREATE_ADMINISTRATOR = """\
from users.models import Token, User
token = Token(user=User.objects.create_superuser("admin"))
token.save()
print(f"nbt_{token.key}.{token.token}")
"""


@dataclass(frozen=True, slots=True)
class RealNetBox:
    """A running NetBox, and a superuser's access to its REST API."""

    url: str
    token: str

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """
        Sends a request to a path below `/api/`, and returns the decoded response.

        Raises:
            RuntimeError: NetBox responded with an error.
        """
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/api/{path}", data, headers, method=method)  # noqa: S310 - loopback
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(request, timeout=START_S) as response:
                return json.loads(response.read() or "null")
        except urllib.error.HTTPError as error:
            raise RuntimeError(f"{method} {path}: {error.code} {error.read().decode()}") from None

    def add(self, table: str, **fields: object) -> Any:
        """Creates a record, and returns it."""
        return self.ask("POST", f"{table}/", fields)

    def find(self, table: str, query: str) -> Any:
        """Returns up to 1,000 records that match a query string."""
        return self.ask("GET", f"{table}/?limit=1000&{query}")["results"]


def why_unavailable() -> str | None:
    """Returns the reason why this machine cannot run NetBox, or None if it can."""
    if not Path(os.environ.get(VARIABLE, os.devnull), "bin", "netbox").exists():
        return f"NetBox not found: run `make netbox`, or set ${VARIABLE} to its Python environment"
    if _postgresql_directory() is None or shutil.which("redis-server") is None:
        return "binaries are missing: apt-get install postgresql redis-server"
    return None


@contextmanager
def run_netbox() -> Iterator[RealNetBox]:
    """Runs a NetBox without any records, and deletes all its data afterwards."""
    prefix = Path(os.environ[VARIABLE])
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="netbox-")))
        redis_port, port = free_port(), free_port()
        (home / "conf").mkdir()
        (home / "conf" / "configuration.py").write_text(
            _CONFIGURATION.format(home=home, redis_port=redis_port, secret=secrets.token_hex(32))
        )
        redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(redis_port), "--save", ""]
        stack.enter_context(_serve(home, redis))
        stack.enter_context(_serve_postgresql(home))
        _migrate(home, prefix)
        token = _run(home, [prefix / "bin/netbox", "shell", "--command", _CREATE_ADMINISTRATOR]).split()[-1]
        flags = [f"--bind=127.0.0.1:{port}", f"--workers={WORKERS}", "--preload", "--no-control-socket"]
        stack.enter_context(_serve(home, [prefix / "bin/gunicorn", *flags, "--timeout=300", "netbox.wsgi"]))
        netbox = RealNetBox(f"http://127.0.0.1:{port}", token)
        _wait(home, lambda: netbox.ask("GET", "status/"))
        yield netbox


def _postgresql_directory() -> Path | None:
    """Returns the directory with the binaries of Debian's newest PostgreSQL server, if there is one."""
    return max((path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/initdb")), default=None)


@contextmanager
def _serve_postgresql(home: Path) -> Iterator[None]:
    """Runs an empty database that listens only on a Unix socket in `home`."""
    programs = _postgresql_directory()
    assert programs is not None
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
    if user is not None:
        shutil.chown(home, user)
    _run(home, [programs / "initdb", "--username=netbox", "--encoding=UTF8", "--no-sync", "data"], user)
    with _serve(home, [programs / "postgres", "-D", "data", "-k", home, "-h", "", "-F"], user):
        _wait(home, lambda: _run(home, ["pg_isready"]))
        yield


def _migrate(home: Path, prefix: Path) -> None:
    """Creates NetBox's tables, from the saved result of an earlier migration if there is one."""
    saved = prefix / "migrated.sql"
    if saved.exists():
        _run(home, ["psql", "--set=ON_ERROR_STOP=1", "--file", saved])
        return
    _run(home, [prefix / "bin/netbox", "migrate"])
    unfinished = saved.with_name(home.name)
    _run(home, ["pg_dump", "--file", unfinished])
    unfinished.replace(saved)


def _environment(home: Path) -> dict[str, str]:
    database = {"PGHOST": str(home), "PGUSER": "netbox", "PGDATABASE": "postgres"}
    return {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "NETBOX_ROOT": str(home), **database}


def _run(home: Path, command: Sequence[str | Path], user: str | None = None) -> str:
    """Runs a command, and returns its output. Raises `RuntimeError` if it fails."""
    done = subprocess.run(
        command, cwd=home, env=_environment(home), user=user, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        raise RuntimeError(f"{command[0]} failed: {done.stderr[-2000:]}")
    return done.stdout


@contextmanager
def _serve(home: Path, command: Sequence[str | Path], user: str | None = None) -> Iterator[None]:
    """Runs a server in the background. All three servers treat SIGINT as a quick shutdown."""
    with (
        (home / "servers.log").open("ab") as log,
        subprocess.Popen(
            command, cwd=home, env=_environment(home), user=user, stdout=log, stderr=log
        ) as server,
    ):
        try:
            yield
        finally:
            server.send_signal(signal.SIGINT)


def _wait(home: Path, attempt: Callable[[], object]) -> None:
    """Repeats an attempt to reach a server until it succeeds."""
    wait_until(
        attempt,
        accept=lambda _: True,
        ignoring=(OSError, RuntimeError),
        timeout_s=START_S,
        details=lambda: (home / "servers.log").read_text()[-2000:],
    )


def main() -> None:
    """Starts NetBox once, so that the tests find its migrated database."""
    if reason := why_unavailable():
        sys.exit(reason)
    with run_netbox():
        pass


if __name__ == "__main__":
    main()
