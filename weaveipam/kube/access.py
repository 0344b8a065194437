"""
The address of the API server, and the credentials for it: a pod's own account, or a kubeconfig.

Files are read again for each request, because the kubelet renews tokens and certificates in place.
"""

from __future__ import annotations

import base64
import os
import ssl
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.wording import misspelling
from weaveipam.errors import ConfigError
from weaveipam.kube import login

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
"""Where the kubelet puts a pod's token, its namespace, and the certificate authority of the API server."""
_KEYS = {
    "context": ("cluster", "user", "namespace"),
    "cluster": (
        "server",
        "certificate-authority",
        "certificate-authority-data",
        "insecure-skip-tls-verify",
        "tls-server-name",
        "proxy-url",
    ),
    "user": (
        "exec",
        "token",
        "tokenFile",
        "client-certificate",
        "client-certificate-data",
        "client-key",
        "client-key-data",
        "auth-provider",
        "username",
        "password",
        "as",
        "as-uid",
        "as-groups",
        "as-user-extra",
    ),
}
"""The keys that are read, for each kind of entry in a kubeconfig."""
_EXEC_EXTENSION = "client.authentication.k8s.io/exec"


@dataclass(slots=True)
class Access:
    """
    One API server, and credentials for it.

    Strings are PEM or a token. Paths are files with the same content.
    """

    server: str
    """URL without a slash at the end."""
    authority: Path | str | None = None
    """The authority that signed the server's certificate. None: all those that the host trusts."""
    token: Path | str | None = None
    certificate: Path | str | None = None
    key: Path | str | None = None
    namespace: str = "default"
    """Namespace of the pod, or of the kubeconfig's context."""
    verifies: bool = True
    """Whether the server's certificate is checked."""
    server_name: str | None = None
    """The name that this certificate must have. None: the host in `server`."""
    proxy: str | None = field(default=None, repr=False)
    """URL of an HTTP proxy. It may have a password."""
    program: login.Login | None = None
    """Sets `token`, `certificate` and `key` in `log_in`."""
    more_headers: Sequence[tuple[str, str]] = field(default=(), repr=False)
    """A password, and the user to act as."""
    _tls: tuple[tuple[str, ...], ssl.SSLContext] | None = field(default=None, repr=False)

    async def log_in(self) -> None:
        """
        Gets valid credentials from the login program, if there is one.

        Raises:
            ConfigError: the program fails.
        """
        if self.program is not None:
            self.token, self.certificate, self.key, _ = await self.program.credentials()

    def headers(self) -> list[tuple[str, str]]:
        """
        The HTTP headers with the credentials.

        Raises:
            ConfigError: the token cannot be read.
        """
        bearer = [] if self.token is None else [("Authorization", f"Bearer {_text(self.token).strip()}")]
        return [*bearer, *self.more_headers]

    def tls(self) -> ssl.SSLContext:
        """
        The settings for TLS.

        The same object is returned until a certificate changes, so that connections are reused.

        Raises:
            ConfigError: a certificate or key cannot be read.
        """
        texts = tuple(_text(part or "") for part in (self.authority, self.certificate, self.key))
        if self._tls is None or self._tls[0] != texts:
            try:
                self._tls = texts, self._context(*texts)
            except (ssl.SSLError, ValueError) as error:
                raise ConfigError(f"the certificates for {self.server} cannot be used: {error}") from None
        return self._tls[1]

    def _context(self, authority: str, certificate: str, key: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cadata=authority.encode("ascii", "replace").decode() or None)
        # Python 3.13 refuses authorities that lack some extensions. Go accepts them, and many clusters have
        # them.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if not self.verifies:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if certificate:
            with tempfile.NamedTemporaryFile("w") as both:  # OpenSSL only reads them from files
                both.write(f"{certificate}\n{key}\n")
                both.flush()
                context.load_cert_chain(both.name)
        return context


def from_pod(environ: Mapping[str, str], account: Path = ACCOUNT) -> Access:
    """
    The access that Kubernetes gives to each pod.

    Raises:
        ConfigError: this is not a pod, or it has no account.
    """
    host, port = environ.get("KUBERNETES_SERVICE_HOST"), environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        raise ConfigError(
            "this is not a Kubernetes pod: $KUBERNETES_SERVICE_HOST, the API server's address, is not set"
        )
    return Access(
        f"https://{f'[{host}]' if ':' in host else host}:{port}",
        authority=account / "ca.crt",
        token=account / "token",
        namespace=_text(account / "namespace").strip(),
    )


def from_kubeconfig(paths: Iterable[Path]) -> Access:
    """
    The access that kubectl has with these files, at least one.

    If several define the same name, the first one counts.

    Raises:
        ConfigError: a file cannot be read, lacks something, or has a misspelt key.
    """
    files = [(path, _table(path)) for path in paths]
    names = ":".join(str(path) for path, _ in files)
    chosen = next((table["current-context"] for _, table in files if table.get("current-context")), "")
    if not chosen:
        raise ConfigError(f"{names} has no current-context: choose one with kubectl config use-context")
    _, about = _named(files, "context", chosen)
    home, cluster = _named(files, "cluster", about.get("cluster", ""))
    place, user = _named(files, "user", about["user"]) if about.get("user") else (home, {})
    who = f"{names}: user {about.get('user', '')!r}"
    proxy = str(cluster.get("proxy-url") or "")
    if proxy and not proxy.startswith(("http://", "https://")):
        raise ConfigError(
            f"{names}: proxy-url must begin with http:// or https://; weaveipam does not support SOCKS"
        )
    access = Access(
        str(cluster.get("server", "")).rstrip("/"),
        authority=_part(cluster, "certificate-authority", home),
        token=_token(user, place, who),
        certificate=_part(user, "client-certificate", place),
        key=_part(user, "client-key", place),
        namespace=about.get("namespace") or "default",
        verifies=cluster.get("insecure-skip-tls-verify") not in (True, "true"),
        server_name=str(cluster.get("tls-server-name") or "") or None,
        proxy=proxy or None,
        more_headers=tuple(_more_headers(user)),
    )
    if "://" not in access.server:  # kubectl then uses plain HTTP, and sends no credentials
        return Access(f"http://{access.server}", namespace=access.namespace, proxy=access.proxy)
    if user.get("exec") and not (access.token or access.certificate):  # kubectl prefers these too
        try:
            access.program = _program(user["exec"], place, cluster, access)
        except ConfigError as error:
            raise ConfigError(f"{who}: {error}") from None
    return access


def _token(user: Mapping[str, Any], folder: Path, who: str) -> Path | str | None:
    """The token of a user. That in a file is the newer one. kubectl stores and renews that of OIDC."""
    token, provider = user.get("token"), user.get("auth-provider")
    if user.get("tokenFile") and ((file := folder / str(user["tokenFile"])).exists() or not token):
        return file
    if provider and not token and not (token := (provider.get("config") or {}).get("id-token")):
        raise ConfigError(f"{who} has an auth-provider without an id-token. Run kubectl first, or use exec")
    return str(token) if token else None


def _more_headers(user: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    if user.get("username") and not user.get("token"):
        secret = f"{user['username']}:{user.get('password') or ''}"
        yield "Authorization", f"Basic {base64.b64encode(secret.encode()).decode()}"
    acts_as = {"User": [user.get("as")], "Uid": [user.get("as-uid")], "Group": user.get("as-groups")}
    for key, values in (user.get("as-user-extra") or {}).items():
        acts_as[f"Extra-{quote(key, safe='')}"] = values
    for name, values in acts_as.items():
        yield from ((f"Impersonate-{name}", str(value)) for value in values or () if value)


def _program(settings: object, folder: Path, cluster: Mapping[str, Any], access: Access) -> login.Login:
    if not isinstance(settings, dict):
        raise ConfigError("exec must have keys, such as command")
    if problem := misspelling(settings, login.KEYS):
        raise ConfigError(f"exec: {problem}")
    extensions = {entry.get("name"): entry.get("extension") for entry in cluster.get("extensions") or ()}
    described = {
        "server": access.server,
        "tls-server-name": access.server_name,
        "insecure-skip-tls-verify": not access.verifies,
        "certificate-authority-data": base64.b64encode(_text(access.authority or "").encode()).decode(),
        "proxy-url": access.proxy,
        "config": extensions.get(_EXEC_EXTENSION),
    }
    return login.Login(settings, folder, {key: value for key, value in described.items() if value})


def from_environment(environ: Mapping[str, str]) -> Access:
    """
    Uses the files that `$KUBECONFIG` names, or else the pod's own account, or else `~/.kube/config`.

    Raises:
        ConfigError: none exists, or it cannot be used.
    """
    paths = [Path(path) for path in environ.get("KUBECONFIG", "").split(os.pathsep) if path]
    if paths:
        return from_kubeconfig([path for path in paths if path.exists()] or paths)
    usual = Path(environ.get("HOME", "/"), ".kube", "config")
    if not environ.get("KUBERNETES_SERVICE_HOST") and usual.exists():
        return from_kubeconfig([usual])
    return from_pod(environ)


def _text(part: Path | str) -> str:
    if isinstance(part, str):
        return part
    try:
        return decode_text(part.read_bytes())
    except (OSError, ValueError) as error:
        raise ConfigError(f"{part} cannot be read: {error}") from None


def _table(path: Path) -> dict[str, Any]:
    from weaveipam.config import yaml  # noqa: PLC0415 - slow to import, and not needed in a pod

    try:
        table = yaml.first_document(_text(path)) or {}
    except yaml.TextError as error:
        raise ConfigError(f"{path}: not valid YAML: line {error.line}: {error}") from None
    if not isinstance(table, dict):
        raise ConfigError(f"{path} is no kubeconfig: expected keys such as current-context")
    return table


def _named(
    files: Iterable[tuple[Path, Mapping[str, Any]]], kind: str, name: str
) -> tuple[Path, dict[str, Any]]:
    """A context, cluster or user by name, and the directory for relative paths in it."""
    for path, table in files:
        for entry in table.get(f"{kind}s") or ():
            if isinstance(entry, dict) and entry.get("name") == name:
                settings = entry.get(kind) or {}
                missing = [key for key in _KEYS[kind] if key not in settings]
                if problem := misspelling(settings, missing, _KEYS[kind]):
                    raise ConfigError(f"{path}: {kind} {name!r}: {problem}")
                return path.parent, settings
    raise ConfigError(f"{':'.join(str(path) for path, _ in files)} has no {kind} {name!r}")


def _part(table: Mapping[str, Any], key: str, folder: Path) -> Path | str | None:
    """A value that is in the kubeconfig itself, or in a file that it names."""
    if data := table.get(f"{key}-data"):
        try:
            return base64.b64decode("".join(str(data).split()), validate=True).decode()
        except ValueError:
            raise ConfigError(f"{key}-data in the kubeconfig is not base64 of a PEM file") from None
    return folder / table[key] if table.get(key) else None
