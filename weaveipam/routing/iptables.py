"""
Runs the programs of iptables, in the variant that the host uses: nft or legacy.

The variants do not see each other's rules. kubelet, kube-proxy and Docker use the one that the host is set up
for.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

PROGRAMS: Mapping[int, str] = {4: "iptables", 6: "ip6tables"}
"""The program for each family of rules."""
VARIANTS = ("nft", "legacy")

_KUBELET = re.compile(r"^:KUBE-(IPTABLES-HINT|KUBELET-CANARY) ", re.MULTILINE)
"""Chains in the table `mangle` with which kubelet marks the variant that its host uses."""
_LEGACY_TABLES: Mapping[int, str] = {
    4: "/proc/thread-self/net/ip_tables_names",
    6: "/proc/thread-self/net/ip6_tables_names",
}
"""Lists the tables that the legacy variant uses. Its programs would load their kernel modules."""
_LOCK_WAIT_S = 5
_TIMEOUT_S = 30.0


class IptablesError(Exception):
    """A program is missing or has failed. The message has its name and its output."""


@dataclass(frozen=True, slots=True)
class Iptables:
    """The programs of one variant."""

    variant: str
    """`variant` is one of `VARIANTS`, or an empty string for the programs with the plain names."""

    def run(self, version: int, arguments: Sequence[str]) -> str | None:
        """
        Runs `iptables` and returns its output, or None if it failed.

        Raises:
            IptablesError: the program is missing, or does not end.
        """
        done = self._done(version, "", ["-w", str(_LOCK_WAIT_S), *arguments], "")
        return done.stdout if done.returncode == 0 else None

    def save(self, version: int, arguments: Sequence[str] = ()) -> str:
        """Runs `iptables-save` and returns its output, which is empty if it failed."""
        with suppress(IptablesError):
            return self._done(version, "-save", arguments, "").stdout
        return ""

    def restore(self, version: int, text: str) -> None:
        """
        Passes a text to `iptables-restore`, which applies all of it or nothing. Other chains stay.

        Raises:
            IptablesError: the program is missing, does not end, or refuses.
        """
        done = self._done(version, "-restore", ["--noflush", "-w", str(_LOCK_WAIT_S)], text)
        if done.returncode != 0:
            raise IptablesError(f"{done.args[0]}: {' '.join(done.stderr.split())}")

    def _done(
        self, version: int, suffix: str, arguments: Sequence[str], text: str
    ) -> subprocess.CompletedProcess[str]:
        name = PROGRAMS[version] + (f"-{self.variant}" if self.variant else "") + suffix
        program = shutil.which(name)
        if program is None:
            raise IptablesError(f"there is no program {name}: install the package iptables")
        try:
            return subprocess.run(  # noqa: S603 - a program of the host, by an argument list
                [program, *arguments],
                input=text,
                capture_output=True,
                encoding="utf-8",
                errors="surrogateescape",  # comments in other programs' rules may contain any bytes
                timeout=_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise IptablesError(f"{name} did not end within {_TIMEOUT_S:g} s") from None


def installed() -> list[Iptables]:
    """All variants with their own programs. If there are none, the programs with the plain names."""
    found = [Iptables(variant) for variant in VARIANTS if shutil.which(f"{PROGRAMS[4]}-{variant}")]
    return found or [Iptables("")]


def in_use() -> list[Iptables]:
    """
    The variants that may have rules.

    Without legacy rules, the legacy programs would only load kernel modules.
    """
    return [iptables for iptables in installed() if iptables.variant != "legacy" or _has_legacy_tables()]


def of_host() -> Iptables:
    """
    The variant that the host uses.

    This is the one with kubelet's mark, or else the one with more rules.
    """
    found = installed()
    if len(found) == 1:
        return found[0]
    used = in_use()
    for variant in used:
        if any(_KUBELET.search(variant.save(version, ["-t", "mangle"])) for version in PROGRAMS):
            return variant
    return max(used, key=lambda variant: sum(variant.save(version).count("\n-A ") for version in PROGRAMS))


def has_ipv6() -> bool:
    """Whether the kernel has IPv6. If not, `ip6tables` fails."""
    return Path("/proc/thread-self/net/if_inet6").exists()


def _has_legacy_tables() -> bool:
    for path in _LEGACY_TABLES.values():
        with suppress(OSError):
            if Path(path).read_text():
                return True
    return False
