"""
Finds the API server's address and credentials, from a pod's service account or from a kubeconfig.

Credential files are read again for each request, because the kubelet rotates tokens and certificates in
place.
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
"""The directory in which the kubelet mounts a pod's token, its namespace and the API server's CA."""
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
"""The supported keys in each kind of kubeconfig entry."""
_EXEC_EXTENSION = "client.authentication.k8s.io/exec"


@dataclass(slots=True)
class Access:
    """
    The address of an API server, and the credentials for it.

    The CA, token, certificate and key can each be a string with the content (PEM or a token), or the `Path`
    of a file with that content.
    """

    server: str
    """The server's URL, without a trailing slash."""
    authority: Path | str | None = None
    """The CA that signed the server's certificate. None selects the system's CAs."""
    token: Path | str | None = None
    certificate: Path | str | None = None
    key: Path | str | None = None
    namespace: str = "default"
    """The namespace of the pod, or of the kubeconfig's current context."""
    verifies: bool = True
    """Whether to verify the server's certificate."""
    server_name: str | None = None
    """The name that the server's certificate must have. None selects the host in `server`."""
    proxy: str | None = field(default=None, repr=False)
    """The URL of an HTTP proxy. It is omitted from `repr` because it may contain a password."""
    program: login.Login | None = None
    """The exec credential plugin, if any, from which `log_in` gets `token`, `certificate` and `key`."""
    extra_headers: Sequence[tuple[str, str]] = field(default=(), repr=False)
    """Additional headers, for basic authentication and impersonation."""
    _tls: tuple[tuple[str, ...], ssl.SSLContext] | None = field(default=None, repr=False)

    async def log_in(self) -> None:
        """
        Gets valid credentials from the exec credential plugin, if there is one.

        Raises:
            ConfigError: the plugin failed.
        """
        if self.program is not None:
            self.token, self.certificate, self.key, _ = await self.program.credentials()

    def headers(self) -> list[tuple[str, str]]:
        """
        Returns the HTTP headers that authenticate a request.

        Raises:
            ConfigError: the token cannot be read.
        """
        bearer = [] if self.token is None else [("Authorization", f"Bearer {_read_text(self.token).strip()}")]
        return [*bearer, *self.extra_headers]

    def tls(self) -> ssl.SSLContext:
        """
        Returns the TLS context for connections to the server.

        The same object is returned until a certificate changes, so that connections can be reused.

        Raises:
            ConfigError: a certificate or key is unreadable or invalid.
        """
        texts = tuple(_read_text(part or "") for part in (self.authority, self.certificate, self.key))
        if self._tls is None or self._tls[0] != texts:
            try:
                self._tls = texts, self._create_context(*texts)
            except (ssl.SSLError, ValueError) as error:
                raise ConfigError(f"the certificates for {self.server} cannot be used: {error}") from None
        return self._tls[1]

    def _create_context(self, authority: str, certificate: str, key: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cadata=authority.encode("ascii", "replace").decode() or None)
        # By default, Python 3.13 rejects CA certificates that lack certain extensions. Go accepts them, and
        # many clusters use them.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if not self.verifies:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if certificate:
            with tempfile.NamedTemporaryFile("w") as chain_file:  # `ssl` loads certificates only from files
                chain_file.write(f"{certificate}\n{key}\n")
                chain_file.flush()
                context.load_cert_chain(chain_file.name)
        return context


def from_pod(environ: Mapping[str, str], account: Path = ACCOUNT) -> Access:
    """
    Returns the in-cluster configuration, which uses the pod's service account.

    Raises:
        ConfigError: the process is not running in a pod, or the pod has no service account.
    """
    host, port = environ.get("KUBERNETES_SERVICE_HOST"), environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        raise ConfigError(
            "this is not a Kubernetes pod: $KUBERNETES_SERVICE_HOST, the API server's address, is not set"
        )
    if ":" in host:  # an IPv6 address
        host = f"[{host}]"
    return Access(
        f"https://{host}:{port}",
        authority=account / "ca.crt",
        token=account / "token",
        namespace=_read_text(account / "namespace").strip(),
    )


def from_kubeconfig(paths: Iterable[Path]) -> Access:
    """
    Returns the configuration that kubectl would use with these kubeconfig files.

    There must be at least one file. If several files define the same name, the first definition wins.

    Raises:
        ConfigError: a file is unreadable, is incomplete, or has a misspelt key.
    """
    files = [(path, _read_kubeconfig(path)) for path in paths]
    names = ":".join(str(path) for path, _ in files)
    chosen = next((table["current-context"] for _, table in files if table.get("current-context")), "")
    if not chosen:
        raise ConfigError(f"{names} has no current-context: choose one with kubectl config use-context")
    _, context = _find_entry(files, "context", chosen)
    cluster_folder, cluster = _find_entry(files, "cluster", context.get("cluster", ""))
    user_folder, user = (
        _find_entry(files, "user", context["user"]) if context.get("user") else (cluster_folder, {})
    )
    where = f"{names}: user {context.get('user', '')!r}"
    proxy = str(cluster.get("proxy-url") or "")
    if proxy and not proxy.startswith(("http://", "https://")):
        raise ConfigError(
            f"{names}: proxy-url must begin with http:// or https://; weaveipam does not support SOCKS"
        )
    access = Access(
        str(cluster.get("server", "")).rstrip("/"),
        authority=_data_or_path(cluster, "certificate-authority", cluster_folder),
        token=_token(user, user_folder, where),
        certificate=_data_or_path(user, "client-certificate", user_folder),
        key=_data_or_path(user, "client-key", user_folder),
        namespace=context.get("namespace") or "default",
        verifies=cluster.get("insecure-skip-tls-verify") not in (True, "true"),
        server_name=str(cluster.get("tls-server-name") or "") or None,
        proxy=proxy or None,
        extra_headers=tuple(_extra_headers(user)),
    )
    if "://" not in access.server:  # kubectl then uses plain HTTP, and sends no credentials
        return Access(f"http://{access.server}", namespace=access.namespace, proxy=access.proxy)
    if user.get("exec") and not (access.token or access.certificate):  # static credentials win, as in kubectl
        try:
            access.program = _exec_plugin(user["exec"], user_folder, cluster, access)
        except ConfigError as error:
            raise ConfigError(f"{where}: {error}") from None
    return access


def _token(user: Mapping[str, Any], folder: Path, where: str) -> Path | str | None:
    """
    Returns a kubeconfig user's token, or the path of the token file.

    The file takes precedence, because it is more recent than an inline token. For an OIDC auth provider, this
    returns the ID token that kubectl stores and refreshes.
    """
    token, provider = user.get("token"), user.get("auth-provider")
    if user.get("tokenFile") and ((file := folder / str(user["tokenFile"])).exists() or not token):
        return file
    if provider and not token and not (token := (provider.get("config") or {}).get("id-token")):
        raise ConfigError(f"{where} has an auth-provider without an id-token. Run kubectl first, or use exec")
    return str(token) if token else None


def _extra_headers(user: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yields the headers for a kubeconfig user's basic authentication and impersonation settings."""
    if user.get("username") and not user.get("token"):
        secret = f"{user['username']}:{user.get('password') or ''}"
        yield "Authorization", f"Basic {base64.b64encode(secret.encode()).decode()}"
    impersonation = {"User": [user.get("as")], "Uid": [user.get("as-uid")], "Group": user.get("as-groups")}
    for key, values in (user.get("as-user-extra") or {}).items():
        impersonation[f"Extra-{quote(key, safe='')}"] = values
    for name, values in impersonation.items():
        yield from ((f"Impersonate-{name}", str(value)) for value in values or () if value)


def _exec_plugin(settings: object, folder: Path, cluster: Mapping[str, Any], access: Access) -> login.Login:
    """Creates the exec credential plugin from a kubeconfig user's `exec` settings."""
    if not isinstance(settings, dict):
        raise ConfigError("exec must have keys, such as command")
    if problem := misspelling(settings, login.KEYS):
        raise ConfigError(f"exec: {problem}")
    extensions = {entry.get("name"): entry.get("extension") for entry in cluster.get("extensions") or ()}
    cluster_info = {
        "server": access.server,
        "tls-server-name": access.server_name,
        "insecure-skip-tls-verify": not access.verifies,
        "certificate-authority-data": base64.b64encode(_read_text(access.authority or "").encode()).decode(),
        "proxy-url": access.proxy,
        "config": extensions.get(_EXEC_EXTENSION),
    }
    return login.Login(settings, folder, {key: value for key, value in cluster_info.items() if value})


def from_environment(environ: Mapping[str, str]) -> Access:
    """
    Returns the configuration from `$KUBECONFIG`, the pod's service account or `~/.kube/config`.

    They are tried in that order.

    Raises:
        ConfigError: none of them exists, or the selected one is invalid.
    """
    paths = [Path(path) for path in environ.get("KUBECONFIG", "").split(os.pathsep) if path]
    if paths:
        return from_kubeconfig([path for path in paths if path.exists()] or paths)
    default = Path(environ.get("HOME", "/"), ".kube", "config")
    if not environ.get("KUBERNETES_SERVICE_HOST") and default.exists():
        return from_kubeconfig([default])
    return from_pod(environ)


def _read_text(part: Path | str) -> str:
    if isinstance(part, str):
        return part
    try:
        return decode_text(part.read_bytes())
    except (OSError, ValueError) as error:
        raise ConfigError(f"{part} cannot be read: {error}") from None


def _read_kubeconfig(path: Path) -> dict[str, Any]:
    from weaveipam.config import yaml  # noqa: PLC0415 - slow to import, and not needed in a pod

    try:
        table = yaml.first_document(_read_text(path)) or {}
    except yaml.TextError as error:
        raise ConfigError(f"{path}: not valid YAML: line {error.line}: {error}") from None
    if not isinstance(table, dict):
        raise ConfigError(f"{path} is not a kubeconfig: expected keys such as current-context")
    return table


def _find_entry(
    files: Iterable[tuple[Path, Mapping[str, Any]]], kind: str, name: str
) -> tuple[Path, dict[str, Any]]:
    """Finds a context, cluster or user by name. Returns its file's directory and its settings."""
    for path, table in files:
        for entry in table.get(f"{kind}s") or ():
            if isinstance(entry, dict) and entry.get("name") == name:
                settings = entry.get(kind) or {}
                missing = [key for key in _KEYS[kind] if key not in settings]
                if problem := misspelling(settings, missing, _KEYS[kind]):
                    raise ConfigError(f"{path}: {kind} {name!r}: {problem}")
                return path.parent, settings
    raise ConfigError(f"{':'.join(str(path) for path, _ in files)} has no {kind} {name!r}")


def _data_or_path(table: Mapping[str, Any], key: str, folder: Path) -> Path | str | None:
    """Returns the decoded value of `KEY-data`, or else the path in `KEY`, or None if neither is set."""
    if data := table.get(f"{key}-data"):
        try:
            return base64.b64decode("".join(str(data).split()), validate=True).decode()
        except ValueError:
            raise ConfigError(f"{key}-data in the kubeconfig is not base64 of a PEM file") from None
    return folder / table[key] if table.get(key) else None
