"""Determines whether the tunnel and pod interfaces can use IPv6, and explains why if they cannot."""

from __future__ import annotations

from weaveipam.routing.kernel.sysctls import NET_SYSCTLS
from weaveipam.routing.model import TUNNEL_DEVICE

MTU_MIN_BYTES = 1280
"""Linux disables IPv6 on a device with a smaller MTU (RFC 8200, section 5)."""
_SETTINGS = NET_SYSCTLS / "ipv6" / "conf"


def how_to_set_mtu(mtu: int) -> str:
    """Returns the part of a sentence that tells an operator how to change the MTU of pods."""
    return f"set mtu = {mtu} in [routes] on all nodes (Helm: podNetwork.mtu={mtu})"


def why_no_ipv6(mtu: int, *, has_tunnel: bool) -> str | None:
    """
    Returns why IPv6 is unusable and how to fix that, or None if it is usable.

    `mtu` is the MTU of pods and the tunnel, in bytes.
    """
    if not _SETTINGS.is_dir():
        return "the kernel has no IPv6. Boot it without ipv6.disable=1"
    if mtu < MTU_MIN_BYTES:
        return (
            f"the MTU of pods is {mtu}, and IPv6 needs {MTU_MIN_BYTES}. Raise the MTU of the network between "
            f"the nodes, or, if that network carries fragments, {how_to_set_mtu(MTU_MIN_BYTES)}"
        )
    # Writing to `all` changes every device, but IPv6 may have been re-enabled on individual devices since.
    if all(map(_is_disabled, [TUNNEL_DEVICE] if has_tunnel else ["all", "default"])):
        return "IPv6 is turned off on this host. Turn it on: sysctl -w net.ipv6.conf.all.disable_ipv6=0"
    return None


def _is_disabled(device: str) -> bool:
    try:
        return (_SETTINGS / device / "disable_ipv6").read_text().strip() != "0"
    except FileNotFoundError:
        return True
