"""The address of a daemon's API, and the error messages for failed connections to it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from weaveipam.client.errors import NoAnswerError, TlsError, UnreachableError
from weaveipam.config.loopback import is_loopback
from weaveipam.config.options import DEFAULT_SOCKET

if TYPE_CHECKING:  # a client of a Unix socket needs no OpenSSL
    import ssl

PORT_MAX = 65535
FLAG, ARGUMENT = "--{}", "the argument `{}`"
"""Templates for naming a setting in error messages: as a CLI flag, or as a Python argument."""


class Endpoint(NamedTuple):
    """The Unix socket or TCP address of a daemon's API, with the credentials for connecting to it."""

    path: str
    """The path of the Unix socket, or HOST:PORT for a TCP endpoint."""
    token: str | None = None
    """The bearer token of a TCP endpoint, which may be empty. None means that this is a Unix socket."""
    setting: str = FLAG
    """How error messages refer to settings: `FLAG` or `ARGUMENT`."""
    tls: ssl.SSLContext | None = None

    @classmethod
    def of(cls, path: str | None, environ: Mapping[str, str], setting: str = FLAG) -> Endpoint:
        """Returns a Unix socket endpoint. The path defaults to `$WEAVEIPAM_SOCKET`, then `DEFAULT_SOCKET`."""
        return cls(path or environ.get("WEAVEIPAM_SOCKET") or DEFAULT_SOCKET, None, setting)

    @classmethod
    def at(cls, host: str, token: str, setting: str = FLAG, ca_file: str | None = None) -> Endpoint:
        """
        Returns a TCP endpoint. `host` is the HOST:PORT that the daemon serves with `--http`.

        TLS is used if `ca_file` is given, if `host` starts with `https://`, or if a token would cross the
        network and `host` does not start with `http://`. The daemon's certificate is verified against the CAs
        in `ca_file`, or against the system's CAs if there is no such file.

        Raises:
            ValueError: `host` is malformed, the token has invalid characters, or `ca_file` cannot be loaded.
        """
        has_tls, is_cleartext = ca_file is not None or host.startswith("https://"), host.startswith("http://")
        if has_tls and is_cleartext:
            raise ValueError(f"{_ca_file_setting(setting)} needs TLS. Write https:// instead of http://")
        host = host.removeprefix("http://" if is_cleartext else "https://").removesuffix("/")
        match = re.fullmatch(r"(?:\[[0-9A-Fa-f:.]+\]|[^\s:/@\[\]]+):([0-9]{1,5})", host)
        # Check the range here, because the OS would silently reduce a larger port modulo 2^16.
        if match is None or not 0 < int(match[1]) <= PORT_MAX:
            name = setting.format("host")
            raise ValueError(f"{name} takes HOST:PORT, such as node-2:8080 or [fd00::2]:8080, not {host}")
        if not token.isascii() or not token.isprintable():
            raise ValueError("the token is invalid: it must contain only printable ASCII characters")
        if token and not is_cleartext and not is_loopback(host.rpartition(":")[0].strip("[]")):
            has_tls = True
        if ca_file == "":  # `ssl` would fall back to the system's CAs
            raise ValueError(f"{_ca_file_setting(setting)} is empty. Specify a file, or omit it")
        try:
            return cls(host, token, setting, client_tls_context(ca_file) if has_tls else None)
        except OSError as error:
            why = f"cannot read certificates in {ca_file}: {error.strerror}"
            raise ValueError(f"{why}. Specify a PEM file with {_ca_file_setting(setting)}") from None

    def __repr__(self) -> str:
        if self.token is None:
            return f"socket={self.path!r}"
        host = self.url if self.tls else self.path
        return f"host={host!r}"

    @property
    def url(self) -> str:
        """The base URL for requests."""
        scheme = "https" if self.tls else "http"
        host = "localhost" if self.token is None else self.path
        return f"{scheme}://{host}"

    @property
    def headers(self) -> dict[str, str]:
        """The HTTP headers to send with every request."""
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def failure(self, error: BaseException, timeout_s: float) -> UnreachableError:
        """Converts a connection error or a malformed response to an error that suggests a fix."""
        if self.tls and (tls_error := self._explain_tls(error)):
            return tls_error
        match error:
            case TimeoutError():
                return NoAnswerError(self.path, f"no response within {timeout_s:g} s. Check the daemon's log")
            case ConnectionRefusedError() if self.token is not None:
                host = self.setting.format("host")
                why = f"connection refused. Start the remote daemon with --http, or correct {host}"
            case ConnectionResetError() if self.token is not None:
                why = "the connection was closed. Use the port that the daemon's --http option specifies"
            case FileNotFoundError() | ConnectionRefusedError():
                socket = self.setting.format("socket")
                why = f"{error.strerror}. Start `weaveipam agent`, or specify its socket with {socket}"
            case PermissionError():
                why = "permission denied. Run the command as root, or as the user that runs the daemon"
            case _:
                why = f"{type(error).__name__}: {error}"
        return UnreachableError(self.path, why)

    def _explain_tls(self, error: BaseException) -> TlsError | None:
        import ssl  # noqa: PLC0415 - see above

        match error:
            case ssl.SSLCertVerificationError():
                why = (
                    f"certificate verification failed ({error.verify_message}). Use a host name that is in "
                    "the certificate"
                )
                return TlsError(self.path, f"{why}, and specify its CA with {_ca_file_setting(self.setting)}")
            case ssl.SSLError(reason="WRONG_VERSION_NUMBER" | "RECORD_LAYER_FAILURE"):
                why = "the port does not use TLS. Start the daemon with --http-cert and --http-key"
                cleartext = f"start it with --http-cleartext, and use http://{self.path}"
                return TlsError(self.path, f"{why}. To send the token in clear text, {cleartext}")
        return None


def client_tls_context(ca_file: str | None) -> ssl.SSLContext:
    """
    Creates a client TLS context that trusts the CAs in `ca_file`, or the system's CAs if it is None.

    Raises:
        OSError: the file cannot be loaded.
    """
    import ssl  # noqa: PLC0415 - see above

    context = ssl.create_default_context(cafile=ca_file)
    # By default, Python 3.13 rejects a CA certificate without keyUsage. `openssl req -x509` creates such
    # certificates, and curl accepts them.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def _ca_file_setting(setting: str) -> str:
    return setting.format("ca-file" if setting == FLAG else "ca_file")
