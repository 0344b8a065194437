"""`weaveipam netbox` and the reserved addresses of a tenant, with a real NetBox and a real daemon."""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import shlex
import subprocess
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from ipaddress import ip_interface
from pathlib import Path
from typing import Any

import pytest

from ring.address import Family
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.netbox.database import ADDRESSES, PREFIXES, RANGES, TAGS, TENANTS, VRFS
from simulations.testbeds.netbox.real import RealNetBox, run_netbox, why_unavailable
from support.lone_daemon import lone_daemon
from weaveipam.integrations.address_manager import AddressRequest, FullError
from weaveipam.integrations.netbox.client import BATCH
from weaveipam.integrations.netbox.reserved import ReservedAddresses

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1800)]

MANUAL = (Path(__file__).parents[2] / "docs" / "netbox.md").read_text()
SOURCE_AND_MIRROR = {
    "ipam.ipaddress": "view add change delete",
    "ipam.prefix": "view add",
    "ipam.iprange": "view add",
}
"""The permissions that the manual lists for a source and the mirror, without the optional ones."""


@pytest.fixture(scope="module")
def real() -> Iterator[RealNetBox]:
    """A NetBox in which each test uses its own prefixes."""
    if reason := why_unavailable():
        pytest.skip(reason)
    with run_netbox() as running:
        yield running


def create_token(
    real: RealNetBox,
    permissions: Mapping[str, str],
    address_constraints: object = None,
    version: int = 2,
) -> str:
    """Returns the token of a new user who may perform only these actions on each type of object."""
    user = real.add("users/users", username=secrets.token_hex(4), password=f"Aa1{secrets.token_hex(8)}")
    for kind, actions in permissions.items():
        real.add(
            "users/permissions",
            name=kind,
            object_types=[kind],
            actions=actions.split(),
            users=[user["id"]],
            constraints=address_constraints if kind == "ipam.ipaddress" else None,
        )
    token = real.add("users/tokens", user=user["id"], version=version)
    return f"nbt_{token['key']}.{token['token']}" if version == 2 else str(token["token"])


@dataclass
class Site:
    """A daemon, and the token with which its commands use NetBox."""

    real: RealNetBox
    daemon: Daemon
    token: str

    def run(self, *arguments: str, **environ: str) -> subprocess.CompletedProcess[str]:
        """Runs a `weaveipam` command."""
        settings = {"WEAVEIPAM_NETBOX_URL": self.real.url, "NETBOX_TOKEN": self.token}
        environ |= {"WEAVEIPAM_SOCKET": str(self.daemon.socket), **settings}
        return forks.run(*arguments, environ={**os.environ, **environ}, timeout_s=600)

    def sync(self, *flags: str) -> None:
        """Runs one round, which must succeed."""
        done = self.run("netbox", "sync", "--once", *flags)
        assert done.returncode == 0, done.stderr

    def differences(self, *flags: str) -> list[str]:
        """The kinds of the differences that `netbox diff` lists, sorted."""
        listed = json.loads(self.run("netbox", "diff", "-o", "json", *flags).stdout)["differences"]
        return sorted(difference["kind"] for difference in listed)

    def findings(self) -> list[str]:
        """The kinds of the problems that `check` reports."""
        return [problem["kind"] for problem in json.loads(self.run("check", "-o", "json").stdout)]

    def allocate(self, key: str, **more: object) -> dict[str, Any]:
        """The first address of a new allocation from the pool `vms`."""
        request = {"key": key, "pool": "vms", **more}
        return dict(self.daemon.ask("POST", "/v1/allocations", request)["addresses"][0])

    def pool(self) -> dict[str, Any]:
        """The pool `vms`, as the API shows it."""
        return next(dict(pool) for pool in self.daemon.ask("GET", "/v1/pools") if pool["name"] == "vms")

    def records(self, parent: str) -> dict[str, Any]:
        """NetBox's records of the addresses in a prefix, by address."""
        return {host(record): record for record in self.real.find(ADDRESSES, f"parent={parent}")}


def host(record: Mapping[str, str]) -> str:
    """A record's address without its prefix length."""
    return str(ip_interface(record["address"]).ip)


@pytest.fixture
def site(real: RealNetBox, tmp_path: Path) -> Iterator[Site]:
    """A new cluster with the least permissions."""
    with lone_daemon(tmp_path, "pods=10.32.0.0/24") as daemon:
        yield Site(real, daemon, create_token(real, SOURCE_AND_MIRROR))


def test_the_manual_works(site: Site, tmp_path: Path) -> None:
    """The manual's first example creates a pool from a prefix, and writes an allocation back."""
    config, commands = re.findall(r"```(?:toml|sh)\n(.*?)```", MANUAL, re.DOTALL)[:2]
    (tmp_path / "netbox.token").write_text(site.token)
    (tmp_path / "config.toml").write_text(config.replace("/etc/weaveipam", str(tmp_path)))
    site.real.add(PREFIXES, prefix="10.64.0.0/16")

    for line in commands.splitlines()[1:]:
        done = site.run(*shlex.split(line, comments=True)[1:], WEAVEIPAM_CONFIG=str(tmp_path / "config.toml"))
        assert done.returncode == 0, done.stderr

    assert done.stdout == "differences  none\n"
    assert {address: each["description"] for address, each in site.records("10.64.0.0/16").items()} == {
        "10.64.0.1": "[weaveipam-block:production] gateway of pool vms",
        site.allocate("web-1", durable=True)["address"]: "[weaveipam:production] web-1 on n1",
    }
    assert site.findings() == []


def test_blocks_exclude_the_records_of_others(site: Site) -> None:
    """A block skips child prefixes, and excludes addresses and ranges, even those hidden from the token."""
    site.token = create_token(site.real, SOURCE_AND_MIRROR, [{"description__startswith": "[weaveipam"}], 1)
    for prefix in ("10.1.0.0/26", "10.1.0.0/27"):
        site.real.add(PREFIXES, prefix=prefix)
    site.real.add(ADDRESSES, address="10.1.0.40/26", description="hidden")
    site.real.add(RANGES, start_address="10.1.0.44/26", end_address="10.1.0.47/26")

    site.sync("--source=pool=vms,prefix=10.1.0.0/26,block=27")
    full = site.run("netbox", "sync", "--once", "--source=pool=vms,prefix=10.1.0.0/26,block=27,low=100")

    assert site.pool()["ranges"] == ["10.1.0.32/27"]
    network_and_gateway, broadcast = "10.1.0.32/31", "10.1.0.63"
    assert site.pool()["excluded"] == [network_and_gateway, "10.1.0.40", "10.1.0.44/30", broadcast]
    assert (full.returncode, "10.1.0.0/26 has no free /27" in full.stderr) == (1, True), full.stderr


def test_records_follow_the_allocations(site: Site) -> None:
    """Records of both families get the VRF, tenant, tag and custom field, and are repaired and deleted."""
    real = site.real
    viewed = dict.fromkeys(("ipam.vrf", "tenancy.tenant", "extras.tag"), "view")
    site.token = create_token(real, {**SOURCE_AND_MIRROR, **viewed, "ipam.prefix": "view add change delete"})
    vrf = real.add(VRFS, name="Röt & co")["id"]
    real.add(TENANTS, name="Team", slug="team")
    real.add(TAGS, name="Kubernetes", slug="k8s")
    real.add("extras/custom-fields", name="zone", type="text", object_types=["ipam.ipaddress"])
    for prefix in ("10.2.0.0/16", "fd00:2::/48"):
        real.add(PREFIXES, prefix=prefix, vrf=vrf)
    flags = ["--source=pool=vms,prefix=10.2.0.0/16", "--source=pool=vms,prefix=fd00:2::/48", "--mirror=vms"]
    flags += ["--cluster=c", "--vrfs=default=Röt & co", "--tenant=team", "--tags=k8s"]
    flags += ['--address-fields={"custom_fields": {"zone": "a"}}']
    site.sync(*flags)
    keys = [f"vm-{number}" for number in range(BATCH // 2 + 1)]
    for key in keys:
        site.allocate(key, family="dual")
    odd = site.allocate('ä<b>&"x"=%s', family=4)["address"]
    block = site.allocate("rack", prefix_length=28, family=4)["range"]

    site.sync(*flags)

    record = site.records("10.2.0.0/16")[odd]
    assert record["description"] == '[weaveipam:c] ä<b>&"x"=%s on n1'
    assert (record["vrf"]["id"], record["tenant"]["slug"], record["tags"][0]["slug"]) == (vrf, "team", "k8s")
    assert record["custom_fields"] == {"zone": "a"}
    assert len(site.records("fd00:2::/48")) == len(keys) + 1
    assert [each["description"] for each in real.find(PREFIXES, f"prefix={block}")] == [
        "[weaveipam:c] rack on n1"
    ]
    assert site.differences(*flags) == []

    real.ask("PATCH", f"{ADDRESSES}/{record['id']}/", {"description": "[weaveipam:c] edited"})
    for key in (*keys, "rack"):
        site.daemon.ask("DELETE", f"/v1/allocations/{key}")
    assert set(site.differences(*flags)) == {"changed", "stale"}
    site.sync(*flags)

    assert site.records("10.2.0.0/16").keys() == {"10.2.0.1", odd}
    assert (site.differences(*flags), real.find(PREFIXES, f"prefix={block}")) == ([], [])
    assert site.records("100::/64") == {}


def test_a_competing_client_gets_no_address_of_the_pool(site: Site) -> None:
    """Another client takes NetBox's next free address all the time, while the pool grows and is mirrored."""
    parent = site.real.add(PREFIXES, prefix="10.3.0.0/16")["id"]
    flags = ("--source=pool=vms,prefix=10.3.0.0/16,block=27,low=12", "--mirror=vms")
    theirs: list[str] = []
    ours: list[str] = []
    is_done = threading.Event()

    def compete() -> None:
        while not is_done.wait(0.5):
            try:
                theirs.append(host(site.real.ask("POST", f"{PREFIXES}/{parent}/available-ips/", {})))
            except RuntimeError as error:
                # NetBox may choose an address just before our range covers it, and then rejects that address.
                if "inside range" not in str(error):
                    raise

    with ThreadPoolExecutor() as threads:
        competitor = threads.submit(compete)
        try:
            for _ in range(5):
                site.sync(*flags)
                ours += [site.allocate(secrets.token_hex(4))["address"] for _ in range(10)]
        finally:
            is_done.set()
        competitor.result()
    site.sync(*flags)

    assert len(theirs) >= 5
    assert len({*ours, *theirs}) == len(ours) + len(theirs)
    assert site.records("10.3.0.0/16").keys() >= {*ours, *theirs}
    assert (site.differences(*flags), site.findings()) == ([], [])


def test_conflicts_are_reported_until_they_are_fixed(site: Site) -> None:
    """A record of another client, and one that a user assigned to an interface, are reported and kept."""
    real = site.real
    site.daemon.ask("POST", "/v1/pools?wait=14", {"name": "vms", "ranges": "10.4.0.0/24", "manual": True})
    printer = real.add(ADDRESSES, address="10.4.0.7/24", description="printer")
    for key, address in (("duplicate", "10.4.0.7"), ("vm", "10.4.0.8")):
        site.allocate(key, address=address)
    site.run("netbox", "sync", "--once", "--mirror=vms")
    cluster_type = real.add("virtualization/cluster-types", name="KVM", slug="kvm")["id"]
    cluster = real.add("virtualization/clusters", name="lab", type=cluster_type)["id"]
    machine = real.add("virtualization/virtual-machines", name="vm", cluster=cluster)["id"]
    interface = real.add("virtualization/interfaces", name="eth0", virtual_machine=machine)["id"]
    assigned = f"{ADDRESSES}/{site.records('10.4.0.0/24')['10.4.0.8']['id']}/"
    owner = {"assigned_object_type": "virtualization.vminterface", "assigned_object_id": interface}
    real.ask("PATCH", assigned, owner)
    site.daemon.ask("DELETE", "/v1/allocations/vm")

    site.run("netbox", "sync", "--once", "--mirror=vms")

    assert site.differences("--mirror=vms") == ["assigned", "taken"]
    assert sorted(site.findings()) == ["netbox-assigned", "netbox-taken"]
    assert site.records("10.4.0.0/24")["10.4.0.7"]["description"] == "printer"

    real.ask("DELETE", f"{ADDRESSES}/{printer['id']}/")
    real.ask("PATCH", assigned, dict.fromkeys(owner))
    site.sync("--mirror=vms")

    assert (list(site.records("10.4.0.0/24")), site.findings()) == (["10.4.0.7"], [])


def test_missing_permissions_are_explained(site: Site) -> None:
    """A wrong token, a token that cannot protect blocks, and one that cannot stage records get advice."""
    site.real.add(PREFIXES, prefix="10.5.0.0/16")
    command = ("netbox", "sync", "--once", "--source=pool=vms,prefix=10.5.0.0/16", "--mirror=vms")
    site.token = site.token[:-4] + "0000"
    assert "Invalid v2 token" in site.run(*command).stderr

    site.token = create_token(site.real, {**SOURCE_AND_MIRROR, "ipam.iprange": "view"})
    assert "Let the token add and change IP ranges" in site.run(*command).stderr
    assert site.findings() == ["netbox-unprotected"]

    site.token = create_token(site.real, SOURCE_AND_MIRROR, {"address__net_host_contained": "10.5.0.0/16"})
    site.allocate("vm")
    site.run(*command)
    site.allocate("later")
    assert "100::/64" in site.run(*command).stderr
    assert site.findings() == ["netbox-unrecorded"]


async def test_clusters_compete_for_the_reserved_addresses_of_a_tenant(real: RealNetBox) -> None:
    """Five clusters get four addresses once each, and a release restores the record."""
    token = create_token(real, {"ipam.ipaddress": "view change"})
    tenant = real.add(TENANTS, name="Shop", slug="shop")["id"]
    for last in range(4):
        real.add(
            ADDRESSES, address=f"192.0.2.1{last}/24", tenant=tenant, status="reserved", description="für"
        )
    managers = [ReservedAddresses(real.url, "shop", lambda: token, cluster) for cluster in "abcde"]
    wanted = AddressRequest(service="shop/web", families=(Family.V4,))

    def states() -> list[tuple[str, str]]:
        return [
            (each["status"]["value"], each["description"]) for each in real.find(ADDRESSES, "tenant=shop")
        ]

    try:
        answers = await asyncio.gather(*(each.allocate(wanted) for each in managers), return_exceptions=True)
        assert len({answer[0] for answer in answers if isinstance(answer, list)}) == 4, answers
        assert sum(isinstance(answer, FullError) for answer in answers) == 1
        assert [status for status, _ in states()] == ["active"] * 4

        for manager in managers:
            await manager.release("shop/web")
        assert states() == [("reserved", "für")] * 4
    finally:
        for manager in managers:
            await manager.close()
