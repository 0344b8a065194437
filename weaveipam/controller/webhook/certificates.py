"""
Certificates for TLS that sign themselves, as PEM.

Such a certificate is its own authority, and clients that trust it trust nothing else. So there is no key of
an authority that somebody could steal.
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

VALID = timedelta(days=90)
RENEWED = timedelta(days=30)
"""How long before its end a certificate is replaced."""
SKEW = timedelta(hours=1)
"""How far the clocks of hosts may differ. A certificate is valid this long before it was created."""


class Certificate(NamedTuple):
    """A certificate and its private key, both as PEM."""

    public: str
    key: str


def create(hosts: Iterable[str], now: datetime, valid: timedelta = VALID) -> Certificate:
    """Creates a certificate for a server with these names or addresses."""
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


def is_good(certificate: str, hosts: Iterable[str], now: datetime) -> bool:
    """Whether a certificate has exactly these names, and need not be replaced yet."""
    try:
        found = x509.load_pem_x509_certificate(certificate.encode())
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return False
    return set(names) == {_name_of(host) for host in hosts} and now < found.not_valid_after_utc - RENEWED


def join_valid(certificates: Iterable[str], now: datetime) -> str:
    """
    Joins certificates that have not expired, without repeated ones.

    Args:
        certificates: Each can contain several.
        now: The time.
    """
    kept: dict[str, None] = {}
    for text in certificates:
        try:
            found = x509.load_pem_x509_certificates(text.encode())
        except ValueError:  # empty, or damaged
            continue
        for certificate in found:
            if now < certificate.not_valid_after_utc:
                kept[certificate.public_bytes(Encoding.PEM).decode()] = None
    return "".join(kept)


def _name_of(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
