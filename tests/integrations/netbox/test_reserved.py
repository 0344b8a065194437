"""PureLB's scheme of reserved and active addresses."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from ring.address import Family
from simulations.testbeds.netbox.database import ADDRESSES, TENANTS, VRFS
from simulations.testbeds.netbox.server import TOKEN, Fault, NetBoxServer
from weaveipam.integrations.address_manager import (
    AddressRequest,
    FullError,
    ManagerError,
    ManagerUnavailableError,
)
from weaveipam.integrations.netbox.reserved import ReservedAddresses

Build = Callable[..., ReservedAddresses]
V4, V6 = Family.V4, Family.V6


@pytest.fixture(params=["etags", "no etags"])
async def build(server: NetBoxServer, request: pytest.FixtureRequest) -> AsyncIterator[Build]:
    """Makes managers for a tenant with 192.0.2.9 to .12 and 2001:db8::1, in a new and an old NetBox."""
    server.has_etags, server.page_max = request.param == "etags", 3
    shop, other = (server.database.add(TENANTS, slug=slug)["id"] for slug in ("shop", "other"))
    server.database.add(ADDRESSES, address="192.0.2.1/24", tenant=other, status="reserved")
    for address in ("192.0.2.12/24", "192.0.2.11/24", "192.0.2.10/24", "192.0.2.9/24", "2001:db8::1/64"):
        server.database.add(ADDRESSES, address=address, tenant=shop, status="reserved")
    made: list[ReservedAddresses] = []

    def make(cluster: str = "one", tenant: str = "shop", **more: Any) -> ReservedAddresses:
        made.append(ReservedAddresses(server.url, tenant, lambda: TOKEN, cluster, **more))
        return made[-1]

    yield make
    for manager in made:
        await manager.close()


def record(server: NetBoxServer, host: str) -> dict[str, Any]:
    """The stored record of an address."""
    return next(each for each in server.database.all(ADDRESSES) if each["address"].startswith(host + "/"))


def active(server: NetBoxServer) -> list[str]:
    """All active addresses, sorted as texts."""
    return sorted(each["address"] for each in server.database.all(ADDRESSES) if each["status"] == "active")


async def test_an_address_is_active_until_it_is_released(server: NetBoxServer, build: Build) -> None:
    """A Service gets the lowest address of each family, keeps it, and leaves the record as it was."""
    texts = {"description": 'für "Kunden" ``` <b>', "comments": "# Ours\n\nsince 2020"}
    record(server, "192.0.2.9").update(texts)
    manager, wanted = build(), AddressRequest(service="shop/web", families=(V6, V4))

    assert await manager.allocate(wanted) == await build().allocate(wanted) == ["2001:db8::1", "192.0.2.9"]
    assert record(server, "192.0.2.9")["description"] == "[weaveipam-service:one] shop/web"
    assert record(server, "192.0.2.9")["comments"].count("```") == 2
    assert await manager.holders() == {"shop/web": ["192.0.2.9", "2001:db8::1"]}
    usage = await manager.usage()
    assert (usage.used, usage.sizes) == ({V4: 1, V6: 1}, {V4: 4, V6: 1})

    await manager.release("shop/web", "2001:DB8:0::1")
    assert active(server) == ["192.0.2.9/24"]
    await manager.release("shop/web")
    await manager.release("shop/web")
    assert active(server) == []
    assert texts.items() <= record(server, "192.0.2.9").items()


async def test_allocators_never_take_the_same_address(server: NetBoxServer, build: Build) -> None:
    """Five clusters that compete for four addresses never take the same one."""
    server.delay_s = 0.002
    wanted = AddressRequest(service="shop/web", families=(V4,))

    answers = await asyncio.gather(
        *(build(name).allocate(wanted) for name in "abcde"), return_exceptions=True
    )

    given = [answer[0] for answer in answers if isinstance(answer, list)]
    assert len(given) == len(set(given)) == 4
    assert sum(isinstance(answer, FullError) for answer in answers) == 1


async def test_a_lost_answer_takes_no_second_address(server: NetBoxServer, build: Build) -> None:
    """After a lost response, the next attempt finds the address that NetBox has made active."""
    server.faults.append(Fault(502, "PATCH", is_executed=True))
    wanted = AddressRequest(service="shop/web", families=(V4,))
    with pytest.raises(ManagerUnavailableError):
        await build().allocate(wanted)

    assert await build().allocate(wanted) == ["192.0.2.9"]
    assert active(server) == ["192.0.2.9/24"]


async def test_all_addresses_or_none(server: NetBoxServer, build: Build) -> None:
    """If one family is full, the address of the other is reserved again."""
    await build().allocate(AddressRequest(service="a/a", families=(V6,)))

    with pytest.raises(FullError, match="no reserved IPv6 address"):
        await build().allocate(AddressRequest(service="b/b", families=(V4, V6)))

    assert active(server) == ["2001:db8::1/64"]


async def test_a_requested_address_is_shared_by_key(server: NetBoxServer, build: Build) -> None:
    """Only Services with the same key get an active address, and the last one releases it."""
    manager = build()
    for service in ("a/a", "b/b"):
        await manager.allocate(AddressRequest(service=service, addresses=("192.0.2.11",), sharing_key="k"))
    for address, why in (
        ("192.0.2.11", "in use by a/a, b/b"),
        ("192.0.2.1", "not a reserved"),
        ("x", "not an IP"),
    ):
        with pytest.raises(ManagerError, match=why):
            await manager.allocate(AddressRequest(service="c/c", addresses=(address,)))

    await manager.release("a/a")
    assert await manager.holders() == {"b/b": ["192.0.2.11"]}
    await manager.release("b/b")
    assert active(server) == []


async def test_only_own_addresses_and_those_of_purelb_are_released(
    server: NetBoxServer, build: Build
) -> None:
    """Addresses of other Services, clusters and interfaces stay active."""
    await build().allocate(AddressRequest(service="a/a", addresses=("192.0.2.9",)))
    await build("ONE").allocate(AddressRequest(service="b/b", addresses=("192.0.2.10",)))
    record(server, "192.0.2.11").update(status="active", assigned_object_id=7)
    record(server, "192.0.2.12").update(status="active")

    for last in (9, 10, 11, 12):
        await build().release("b/b", f"192.0.2.{last}")

    assert active(server) == ["192.0.2.10/24", "192.0.2.11/24", "192.0.2.9/24"]


async def test_ignored_filters_do_no_harm(server: NetBoxServer, build: Build) -> None:
    """Addresses of other tenants and families are not taken, even if NetBox lists them."""
    with pytest.raises(ManagerError, match="'Shop' is the slug"):
        await build(tenant="Shop").usage()
    server.database.ignored_filters = {"tenant", "status", "family", "description__isw", "address"}

    assert await build().allocate(AddressRequest(service="a/a", families=(V4, V6))) == [
        "192.0.2.9",
        "2001:db8::1",
    ]


def copy_to_vrf(server: NetBoxServer, name: str) -> None:
    """Adds all addresses again in a VRF."""
    vrf = server.database.add(VRFS, name=name)["id"]
    for each in server.database.all(ADDRESSES):
        server.database.add(ADDRESSES, **{key: each[key] for key in ("address", "tenant", "status")}, vrf=vrf)


async def test_an_address_in_two_vrfs_is_given_once(server: NetBoxServer, build: Build) -> None:
    """Five clusters that compete for four addresses with records in two VRFs get each address only once."""
    copy_to_vrf(server, "red")
    server.delay_s = 0.002
    wanted = AddressRequest(service="shop/web", families=(V4,))

    answers = await asyncio.gather(
        *(build(name).allocate(wanted) for name in "abcde"), return_exceptions=True
    )

    (refusal,) = (answer for answer in answers if isinstance(answer, BaseException))
    assert isinstance(refusal, FullError)
    assert "is in several VRFs" in str(refusal)
    assert active(server) == ["192.0.2.10/24", "192.0.2.11/24", "192.0.2.12/24", "192.0.2.9/24"]
    with pytest.raises(ManagerError, match=r"192\.0\.2\.9 is in use.*set vrf"):
        await build().allocate(AddressRequest(service="shop/db", families=(V4,), addresses=("192.0.2.9",)))
    usage = await build().usage()
    assert (usage.used, usage.sizes) == ({V4: 4}, {V4: 4, V6: 1})


async def test_a_vrf_is_a_network_of_its_own(server: NetBoxServer, build: Build) -> None:
    """Each VRF allocates its own record of an address. A release also works after the setting has changed."""
    copy_to_vrf(server, "red")
    wanted = AddressRequest(service="shop/web", families=(V4,))

    assert await build("a", vrf="red").allocate(wanted) == ["192.0.2.9"]
    assert record(server, "192.0.2.9")["status"] == "reserved"
    assert await build("b", vrf="").allocate(wanted) == ["192.0.2.9"]
    with pytest.raises(FullError, match="tenant shop in VRF 'blue' has no reserved"):
        await build("a", vrf="blue").allocate(wanted)

    await build("a", vrf="blue").release("shop/web")
    assert (active(server), record(server, "192.0.2.9")["status"]) == (["192.0.2.9/24"], "active")


async def test_required_custom_fields_are_filled(server: NetBoxServer, build: Build) -> None:
    """Required custom fields are filled, as records are often older than the field. Existing values stay."""
    server.database.custom_fields[ADDRESSES] = {"team": True, "cost": False}
    record(server, "192.0.2.9")["custom_fields"] = {"cost": 0}
    wanted = AddressRequest(service="shop/web", families=(V4,))
    with pytest.raises(ManagerError, match=r"required custom field 'team'.*customFields"):
        await build().allocate(wanted)

    assert await build(custom_fields={"team": "web", "cost": 7}).allocate(wanted) == ["192.0.2.9"]
    assert record(server, "192.0.2.9")["custom_fields"] == {"team": "web", "cost": 0}
