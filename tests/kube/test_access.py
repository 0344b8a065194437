"""Access to the API server with the files of a pod or an operator."""

from __future__ import annotations

import base64
import subprocess
from pathlib import Path

import pytest

from weaveipam.errors import ConfigError
from weaveipam.kube.access import from_environment, from_kubeconfig, from_pod

SERVER = {"KUBERNETES_SERVICE_HOST": "fd00:10:96::1", "KUBERNETES_SERVICE_PORT": "443"}


@pytest.fixture
def account(tmp_path: Path) -> Path:
    """The files that a kubelet mounts into a pod."""
    (tmp_path / "token").write_text("first\n")
    (tmp_path / "namespace").write_text("kube-system")
    certificate(tmp_path / "ca.crt")
    return tmp_path


def certificate(path: Path) -> None:
    """A self-signed certificate and its key."""
    subprocess.run(
        [
            *(
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "ec",
                "-pkeyopt",
                "ec_paramgen_curve:prime256v1",
                "-nodes",
                "-subj",
                "/CN=test",
            ),
            *("-keyout", str(path.with_suffix(".key")), "-out", str(path)),
        ],
        check=True,
        capture_output=True,
    )


def kubeconfig(path: Path, user: str, context: str = "here") -> Path:
    """A kubeconfig with one context and this user."""
    path.write_text(
        f"clusters: [{{name: c, cluster: {{server: 'https://192.0.2.1:6443/'}}}}]\n"
        f"users: [{{name: u, user: {user}}}]\n"
        f"contexts: [{{name: {context}, context: {{cluster: c, user: u, namespace: apps}}}}]\n"
        f"current-context: {context}\n"
    )
    return path


def test_a_pod_has_an_access(account: Path) -> None:
    """In a pod, the server's IPv4 or IPv6 address comes from the environment, and the rest from files."""
    access = from_pod(SERVER, account)

    assert ("https://[fd00:10:96::1]:443", "kube-system") == (access.server, access.namespace)
    assert [("Authorization", "Bearer first")] == access.headers()


def test_renewed_files_count(account: Path) -> None:
    """If the kubelet renews the token or the CA certificate, the next request uses the new one."""
    access = from_pod(SERVER, account)
    before = access.tls()

    assert access.tls() is before

    (account / "token").write_text("second")
    certificate(account / "ca.crt")

    assert [("Authorization", "Bearer second")] == access.headers()
    assert access.tls() is not before


def test_outside_a_pod_the_error_says_so() -> None:
    """Outside a pod, the error names the environment variable that every pod has."""
    with pytest.raises(ConfigError, match=r"not a Kubernetes pod: \$KUBERNETES_SERVICE_HOST"):
        from_environment({})


def test_a_kubeconfig_has_an_access(tmp_path: Path) -> None:
    """The token and namespace come from the file, and so does the server, without a trailing slash."""
    access = from_environment({"KUBECONFIG": str(kubeconfig(tmp_path / "config", "{token: abc}"))})

    assert ("https://192.0.2.1:6443", "abc", "apps") == (access.server, access.token, access.namespace)


def test_certificates_may_be_in_the_kubeconfig(tmp_path: Path) -> None:
    """A certificate and key in base64 work like those in separate files."""
    certificate(tmp_path / "me.crt")
    inside = [base64.b64encode((tmp_path / name).read_bytes()).decode() for name in ("me.crt", "me.key")]
    by_data = f"{{client-certificate-data: {inside[0]}, client-key-data: {inside[1]}}}"
    by_file = "{client-certificate: me.crt, client-key: me.key}"

    for user in (by_data, by_file):
        access = from_kubeconfig([kubeconfig(tmp_path / "config", user)])
        assert access.tls() is access.tls()


def test_the_first_of_several_kubeconfigs_counts(tmp_path: Path) -> None:
    """Several files are merged as kubectl does it."""
    first = kubeconfig(tmp_path / "first", "{token: abc}", "one")
    second = kubeconfig(tmp_path / "second", "{token: xyz}", "two")

    assert "abc" == from_kubeconfig([first, second]).token
    assert "xyz" == from_kubeconfig([second, first]).token


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("current-context: x", "has no context 'x'"),
        ("users: []", "no current-context"),
        ("current-context: x\ncontexts: [{name: x, context: {Namespace: a}}]", "Did you mean namespace"),
        ("{", "not valid"),
    ],
)
def test_a_kubeconfig_that_cannot_be_used_is_named(tmp_path: Path, text: str, complaint: str) -> None:
    """The error for an unusable kubeconfig includes the file name and the missing entry."""
    (tmp_path / "config").write_text(text)

    with pytest.raises(ConfigError, match=complaint) as caught:
        from_kubeconfig([tmp_path / "config"])

    assert str(tmp_path) in str(caught.value)


@pytest.mark.parametrize(("value", "verifies"), [("true", False), ("False", True), ('"false"', True)])
def test_only_true_skips_the_check_of_the_server(tmp_path: Path, value: str, *, verifies: bool) -> None:
    """Only the Boolean true skips the server's certificate check, not just any quoted string."""
    path = kubeconfig(tmp_path / "config", "{token: abc}")
    path.write_text(path.read_text().replace("{server:", f"{{insecure-skip-tls-verify: {value}, server:"))
    assert from_kubeconfig([path]).verifies is verifies


@pytest.mark.parametrize(
    ("user", "complaint"),
    [
        ("{auth-provider: {name: oidc}}", "auth-provider without an id-token"),
        ("{exec: {command: aws}}", "user 'u': apiVersion in exec must be"),
        ("{exec: {comand: aws}}", "Did you mean command"),
        ("{exec: aws}", "exec must have keys"),
    ],
)
def test_a_user_that_cannot_be_followed_is_refused(tmp_path: Path, user: str, complaint: str) -> None:
    """A kubeconfig user with an unsupported key is rejected with an error that names the key."""
    with pytest.raises(ConfigError, match=complaint):
        from_kubeconfig([kubeconfig(tmp_path / "config", user)])


def test_a_token_comes_before_a_login_program(tmp_path: Path) -> None:
    """A token takes precedence over a credential plugin, as it does for kubectl."""
    assert not from_kubeconfig([kubeconfig(tmp_path / "config", "{token: a, exec: {command: aws}}")]).program


def test_a_socks_proxy_is_refused(tmp_path: Path) -> None:
    """A SOCKS proxy is rejected rather than ignored, so requests never bypass the kubeconfig's proxy."""
    path = kubeconfig(tmp_path / "config", "{token: abc}")
    path.write_text(path.read_text().replace("{server:", "{proxy-url: 'socks5://127.0.0.1:1080', server:"))
    with pytest.raises(ConfigError, match="proxy-url must begin with http"):
        from_kubeconfig([path])
