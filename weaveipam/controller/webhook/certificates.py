"""
Creates and checks self-signed TLS certificates in PEM format.

A self-signed certificate is its own authority, and a client that trusts it does not thereby trust any other
certificate. So there is no CA key that could be stolen.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

VALIDITY = timedelta(days=90)
RENEW_BEFORE = timedelta(days=30)
"""How long before its expiry a certificate is renewed."""
SKEW = timedelta(hours=1)
"""The tolerated clock skew between hosts. A new certificate is backdated by this much."""


class Certificate(NamedTuple):
    """A certificate and its private key, both in PEM format."""

    public: str
    key: str


def create(hosts: Iterable[str], now: datetime, valid: timedelta = VALIDITY) -> Certificate:
    """Creates a server certificate for the given host names or IP addresses."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "weaveipam-webhook")])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - SKEW)
        .not_valid_after(now + valid)
        .add_extension(
            x509.SubjectAlternativeName([_name_of(host) for host in sorted(hosts)]), critical=False
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(key, hashes.SHA256())
    )
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return Certificate(certificate.public_bytes(Encoding.PEM).decode(), secret.decode())


def is_usable(certificate: str, hosts: Iterable[str], now: datetime) -> bool:
    """Returns whether a certificate is for exactly these hosts, and is not yet due for renewal."""
    try:
        parsed = x509.load_pem_x509_certificate(certificate.encode())
        names = parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return False
    return (
        set(names) == {_name_of(host) for host in hosts} and now < parsed.not_valid_after_utc - RENEW_BEFORE
    )


def join_valid(certificates: Iterable[str], now: datetime) -> str:
    """
    Concatenates certificates into one bundle, omitting expired certificates and duplicates.

    Args:
        certificates: PEM strings, each of which can contain several certificates.
        now: The current time.
    """
    bundle: dict[str, None] = {}
    for text in certificates:
        try:
            parsed = x509.load_pem_x509_certificates(text.encode())
        except ValueError:  # empty or corrupt
            continue
        for certificate in parsed:
            if now < certificate.not_valid_after_utc:
                bundle[certificate.public_bytes(Encoding.PEM).decode()] = None
    return "".join(bundle)


def _name_of(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
