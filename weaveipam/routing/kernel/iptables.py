"""
Runs the iptables binaries, in the variant that the host uses: nft or legacy.

Neither variant sees the rules of the other. kubelet, kube-proxy and Docker use the variant that the host is
set up for, so our rules must use it too.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from weaveipam.routing.kernel.nft_netlink import generation

PROGRAMS: Mapping[int, str] = {4: "iptables", 6: "ip6tables"}
"""The name of the binary for each IP version."""
VARIANTS = ("nft", "legacy")

_KUBELET = re.compile(r"^:KUBE-(IPTABLES-HINT|KUBELET-CANARY) ", re.MULTILINE)
"""Matches the chains in the `mangle` table with which kubelet marks the variant that its host uses."""
_LEGACY_TABLES: Mapping[int, str] = {
    4: "/proc/thread-self/net/ip_tables_names",
    6: "/proc/thread-self/net/ip6_tables_names",
}
"""The files that list the legacy tables in use. Running the legacy binaries would load kernel modules."""
_BUSY = re.compile("holding the xtables lock|temporarily unavailable")
"""Matches the errors of concurrent changes, which share their exit status with a missing kernel module."""
_LOCK_WAIT_S = 5
_TIMEOUT_S = 30.0


class IptablesError(Exception):
    """An iptables binary is missing or has failed. The message contains its name and its error output."""


class IptablesBusyError(IptablesError):
    """An iptables binary has timed out, usually because of another program, so a retry may succeed."""


@dataclass(frozen=True, slots=True)
class Iptables:
    """The iptables binaries of one variant."""

    variant: str
    """One of `VARIANTS`, or an empty string for the binaries without a variant in their names."""

    def program(self, version: int) -> str:
        """Returns the name of the binary for an IP version, such as `ip6tables-nft`."""
        return PROGRAMS[version] + (f"-{self.variant}" if self.variant else "")

    def run(self, version: int, arguments: Sequence[str]) -> str | None:
        """
        Runs `iptables` or `ip6tables`, and returns its output, or None if it exits with an error.

        Raises:
            IptablesError: the binary is missing, times out, or cannot get the lock.
        """
        result = self._execute(version, "", ["-w", str(_LOCK_WAIT_S), *arguments], "")
        return result.stdout if result.returncode == 0 else None

    def save(self, version: int, arguments: Sequence[str] = ()) -> str:
        """
        Runs `iptables-save` and returns its output, which is empty if the binary or the table is missing.

        Raises:
            IptablesBusyError: it times out, or cannot get the lock.
        """
        try:
            return self._execute(version, "-save", arguments, "").stdout
        except IptablesBusyError:
            raise
        except IptablesError:
            return ""

    def restore(self, version: int, text: str) -> None:
        """
        Applies `text` atomically with `iptables-restore`. Chains that it does not mention are kept.

        Raises:
            IptablesError: the binary is missing, times out, or rejects the rules.
        """
        result = self._execute(version, "-restore", ["--noflush", "-w", str(_LOCK_WAIT_S)], text)
        if result.returncode != 0:
            raise IptablesError(_describe_failure(result))

    def _execute(
        self, version: int, suffix: str, arguments: Sequence[str], text: str
    ) -> subprocess.CompletedProcess[str]:
        name = self.program(version) + suffix
        program = shutil.which(name)
        if program is None:
            raise IptablesError(f"{name} was not found: install the package iptables")
        try:
            result = subprocess.run(  # noqa: S603 - an iptables binary, run without a shell
                [program, *arguments],
                input=text,
                capture_output=True,
                encoding="utf-8",
                errors="surrogateescape",  # comments in other programs' rules may contain any bytes
                timeout=_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise IptablesBusyError(f"{name} did not finish within {_TIMEOUT_S:g} s") from None
        # A failure to get the lock must not look like the answer that a chain or rule does not exist.
        if result.returncode != 0 and _BUSY.search(result.stderr):
            raise IptablesBusyError(_describe_failure(result))
        return result


def _describe_failure(result: subprocess.CompletedProcess[str]) -> str:
    return f"{result.args[0]}: {' '.join(result.stderr.split())}"


def installed() -> list[Iptables]:
    """Returns the variants that have their own binaries, or else the plain `iptables` as the only variant."""
    variants = [Iptables(variant) for variant in VARIANTS if shutil.which(f"{PROGRAMS[4]}-{variant}")]
    return variants or [Iptables("")]


def in_use() -> list[Iptables]:
    """
    Returns the variants that may have rules.

    The legacy variant is omitted if it has no tables, because running it would only load kernel modules.
    """
    return [iptables for iptables in installed() if iptables.variant != "legacy" or _has_legacy_tables()]


def of_host() -> Iptables:
    """Returns the host's variant: the one that kubelet has marked, or else the one with more rules."""
    variants = installed()
    if len(variants) == 1:
        return variants[0]
    used = in_use()
    for variant in used:
        if any(_KUBELET.search(variant.save(version, ["-t", "mangle"])) for version in PROGRAMS):
            return variant
    return max(used, key=lambda variant: sum(variant.save(version).count("\n-A ") for version in PROGRAMS))


def has_ipv6() -> bool:
    """Returns whether the kernel supports IPv6. If it does not, `ip6tables` fails."""
    return Path("/proc/thread-self/net/if_inet6").exists()


def rules_generation() -> int | None:
    """Returns a number that changes with the host's rules, or None if legacy tables make that impossible."""
    return None if _has_legacy_tables() else generation()


def legacy_tables(version: int) -> list[str]:
    """Returns the names of the tables that exist in the legacy variant."""
    with suppress(OSError):
        return Path(_LEGACY_TABLES[version]).read_text().split()
    return []


def _has_legacy_tables() -> bool:
    return any(map(legacy_tables, PROGRAMS))
