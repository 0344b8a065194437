"""The cache of objects, with changes from the test. `tests/controller/test_manager.py` has an API server."""

from __future__ import annotations

from collections.abc import Callable

from weaveipam.kube.access import Access
from weaveipam.kube.client import CONFIG_MAPS, Client, Object
from weaveipam.kube.informer import Informer, Key, Source, without_managed_fields
from weaveipam.kube.watch import Changes


def offline() -> Informer:
    """An informer that never connects."""
    return Informer(Client(Access("")), Source(CONFIG_MAPS), print)


def item(name: str, version: int) -> Object:
    """An object as the API server sends it."""
    return {"metadata": {"name": name, "uid": name, "resourceVersion": str(version)}}


def test_an_old_state_never_returns() -> None:
    """A written object is not replaced by an older change that arrives later, except after a restore."""
    informer = offline()
    informer.take(Changes([item("a", 5), item("b", 6)], version="7"))
    informer.wrote(item("a", 9))
    informer.wrote(item("a", 7))
    informer.wrote(item("gone", 3))
    informer.take(Changes([item("a", 8)]))
    assert informer.objects["", "a"] == without_managed_fields(item("a", 9))
    assert {("", "a"), ("", "b")} == informer.objects.keys()

    informer.take(Changes([item("c", 2)], version="3"))
    assert {("", "c")} == informer.objects.keys()


def test_a_later_list_undoes_changes_that_a_backup_lacks() -> None:
    """An object returns to its restored state, even if the server has since passed its old version."""
    informer = offline()
    informer.take(Changes([item("a", 5), item("b", 6)], version="7"))
    informer.wrote(item("b", 9))

    informer.take(Changes([item("a", 2), item("b", 6)], version="8"))

    assert [cached["metadata"]["resourceVersion"] for cached in informer.objects.values()] == ["2", "9"]


def test_subscribers_hear_of_objects_that_a_backup_lacks() -> None:
    """Subscribers are notified of objects that a restored backup lacks, but not of their own writes."""
    informer = offline()
    keys: list[Key] = []
    with informer.subscribed(keys.append):
        informer.wrote(item("a", 5))
        informer.take(Changes([item("a", 5)], version="7"))
        assert not keys

        informer.take(Changes([], version="3"))

    assert [("", "a")] == keys


def test_a_late_subscriber_hears_of_all_objects() -> None:
    """A late subscriber is notified of all objects, but gets the last state only of watched deletions."""
    informer = offline()
    informer.take(Changes([item("a", 5), item("b", 6)], version="7"))
    keys: list[Key] = []
    deleted: list[Object] = []
    with informer.subscribed(keys.append, deleted.append):
        informer.take(Changes([], [item("a", 8)]))
        informer.take(Changes([], version="9"))
    informer.take(Changes([item("c", 10)]))

    assert (["a", "b", "a", "b"], [item("a", 8)]) == ([name for _, name in keys], deleted)


def test_the_cost_of_a_change_does_not_grow(steps: Callable[[Callable[[], object]], int]) -> None:
    """One change among 10,000 objects takes as many steps as among ten."""
    costs = []
    for count in (10, 10_000):
        informer = offline()
        informer.take(Changes([item(str(number), number + 1) for number in range(count)], version="20000"))
        costs.append(steps(lambda: informer.take(Changes([item("5", 20_001)]))))  # noqa: B023 - called at once

    assert costs[0] == costs[1]
