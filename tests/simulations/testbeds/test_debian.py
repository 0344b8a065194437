"""A base image gets this machine's settings for apt and pip."""

from __future__ import annotations

from simulations.testbeds.debian import mirrors, pip_settings


def test_the_first_mirror_of_a_label_counts() -> None:
    """Debian's mirrors are distinguished from other sources by their labels, which may contain spaces."""
    targets = (
        "Debian http://first.example.org/debian/\n"
        "Debian Backports http://other.example.org/debian/\n"
        "Debian http://second.example.org/debian/\n"
        "Debian-Security http://first.example.org/security/\n"
    )

    assert mirrors(targets)["Debian"] == "http://first.example.org/debian"
    assert mirrors(targets)["Debian-Security"] == "http://first.example.org/security"
    assert mirrors("") == {}


def test_pip_gets_no_path_of_this_machine() -> None:
    """In pip's settings, variables override files, and settings that refer to files are left out."""
    listed = (
        ":env:.index-url='https://variable.example.org/simple'\n"
        "global.cert='/home/me/authority.pem'\n"
        "global.find-links='/home/me/wheels'\n"
        "global.index-url='https://file.example.org/simple'\n"
        "install.trusted-host='\\na.example.org\\nb.example.org'\n"
    )

    assert pip_settings(listed).splitlines() == [
        "[global]",
        "cert = /etc/ssl/certs/ca-certificates.crt",
        "index-url = https://variable.example.org/simple",
        "trusted-host = a.example.org b.example.org",
    ]
