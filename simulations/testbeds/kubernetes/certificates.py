"""A test cluster's certificate authority (CA), and the kubeconfig files that it issues to the components."""

from __future__ import annotations

import subprocess
from pathlib import Path

from simulations.testbeds.kubernetes.layout import CONTROL_ADDRESS, Layout
from simulations.testbeds.kubernetes.programs import program

_SERVER_NAMES = (
    "DNS:localhost",
    "DNS:kubernetes",
    "DNS:kubernetes.default",
    "DNS:kubernetes.default.svc",
    "DNS:kubernetes.default.svc.cluster.local",
    "IP:127.0.0.1",
    "IP:10.96.0.1",
    f"IP:{CONTROL_ADDRESS}",
)
_NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
_DAYS = "3650"


class Authority:
    """The cluster's CA, which keeps its files in the directory `Layout.keys`."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._keys = layout.keys
        self.certificate = self._keys / "ca.crt"
        self.key = self._keys / "ca.key"
        self.accounts_key = self._keys / "accounts.key"
        """The private key that signs service account tokens."""
        self.accounts_public = self._keys / "accounts.pub"

    def create(self) -> None:
        """Creates the CA, the key pair for service accounts, and the API server's certificate."""
        self._keys.mkdir(parents=True, exist_ok=True)
        self._openssl(
            *("req", "-x509", *_NEW_KEY, "-days", _DAYS, "-subj", "/CN=kubernetes"),
            *("-keyout", str(self.key), "-out", str(self.certificate)),
        )
        self._openssl(
            *("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-out", str(self.accounts_key)),
        )
        self._openssl(*("pkey", "-in", str(self.accounts_key), "-pubout", "-out", str(self.accounts_public)))
        # The API server also uses this certificate as a client when it connects to kubelets.
        self.sign("server", "/O=system:masters/CN=kube-apiserver", _SERVER_NAMES)

    def sign(self, name: str, subject: str, addresses: tuple[str, ...] = ()) -> tuple[Path, Path]:
        """
        Issues a certificate, and returns the paths of the certificate and its private key.

        It is valid for clients, and for servers whose subject alternative names are listed in `addresses`.
        """
        key, certificate = self._keys / f"{name}.key", self._keys / f"{name}.crt"
        request, extensions = self._keys / f"{name}.csr", self._keys / f"{name}.ext"
        lines = ["extendedKeyUsage=serverAuth,clientAuth"]
        if addresses:
            lines.append(f"subjectAltName={','.join(addresses)}")
        extensions.write_text("\n".join(lines) + "\n")
        self._openssl("req", *_NEW_KEY, "-subj", subject, "-keyout", str(key), "-out", str(request))
        self._openssl(
            *("x509", "-req", "-in", str(request), "-out", str(certificate), "-days", _DAYS),
            *("-CA", str(self.certificate), "-CAkey", str(self.key), "-CAcreateserial"),
            *("-extfile", str(extensions)),
        )
        return certificate, key

    def create_user(self, user: str, subject: str) -> Path:
        """Writes a kubeconfig for a new user with a subject like `/CN=admin`, and returns its path."""
        certificate, key = self.sign(user, subject)
        path = self._layout.kubeconfig(user)
        path.write_text(
            "apiVersion: v1\n"
            "kind: Config\n"
            "current-context: cluster\n"
            f"clusters: [{{name: cluster, cluster: {{server: {self._layout.server}, "
            f"certificate-authority: {self.certificate}}}}}]\n"
            f"users: [{{name: user, user: {{client-certificate: {certificate}, client-key: {key}}}}}]\n"
            "contexts: [{name: cluster, context: {cluster: cluster, user: user}}]\n"
        )
        path.chmod(0o600)
        return path

    def _openssl(self, *arguments: str) -> None:
        subprocess.run([program("openssl"), *arguments], check=True, capture_output=True)
