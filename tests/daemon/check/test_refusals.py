"""The finding `requests-refused`."""

from __future__ import annotations

from weaveipam.core.protocol.findings import DETAIL_CHARACTERS_MAX, FINDINGS_MAX, POOL_FULL, Reference
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.daemon.check.refusals import (
    CLIENTS_MAX,
    EXHAUSTED_S,
    FORGET_S,
    GROUPS_MAX,
    RefusalTracker,
    Rejection,
)


class Scene:
    """A tracker with a clock that the test sets."""

    def __init__(self) -> None:
        self.now = 0.0
        self.tracker = RefusalTracker(lambda: self.now)

    def refuse(self, *times: float, client: str = "pod a/b", reason: str = "in-use") -> None:
        """Refuses a client at each of these times."""
        for now in times:
            self.now = now
            self.tracker.note_rejection(Rejection(client, "pool p", reason, "it failed."))

    def details(self, now: float) -> list[str]:
        """The findings at a time."""
        self.now = now
        return [problem.detail for problem in self.tracker.problems()]


def test_a_typo_is_no_problem() -> None:
    """Neither a single rejected request nor a burst of retries that ends within seconds is reported."""
    scene = Scene()
    scene.refuse(0, 1, 2, 3)

    assert [scene.details(now) for now in (5, 40, 100)] == [[], [], []]
    assert scene.tracker.is_empty


def test_repeated_refusals_are_reported_until_the_client_is_served() -> None:
    """
    Repeated rejections are reported until that client is served, from any pool.

    The success of other clients does not hide them.
    """
    scene = Scene()
    scene.refuse(0, 15, 30)
    scene.now = 31
    scene.tracker.note_success("pod a/other", "pool p")

    assert scene.details(32) == [
        "Requests for pool p are being refused (in-use): 3 so far, most recently for pod a/b: it failed."
    ]
    assert scene.tracker.counts() == {"in-use": 3}
    scene.tracker.note_success("pod a/b", "pool q")
    assert scene.details(33) == []


def test_retries_under_new_names_are_reported_until_they_stop() -> None:
    """Retries under new names are reported, because outside Kubernetes each has a new container ID."""
    scene = Scene()
    for number in range(1000):
        scene.refuse(number / 20, client=f"container {number}")

    assert scene.details(50)
    assert scene.details(50 + FORGET_S) == []


def test_more_clients_than_the_limit_are_reported_until_they_are_served() -> None:
    """Clients beyond the tracking limit are reported, although each is evicted before its next attempt."""
    scene = Scene()
    clients = [f"pod a/{number}" for number in range(CLIENTS_MAX + 10)]
    for now in range(0, 35, 5):
        for client in clients:
            scene.refuse(now, client=client)

    assert scene.tracker.counts() == {"in-use": 7 * len(clients)}
    for client in clients:
        scene.tracker.note_success(client, "pool p")
    assert scene.details(31) == []


def test_one_refusal_suffices_for_a_full_range() -> None:
    """One rejection from a full range causes a finding, which ends as soon as the range serves any client."""
    scene = Scene()
    scene.refuse(0, reason="exhausted")

    assert scene.details(EXHAUSTED_S - 1) == []
    assert scene.details(EXHAUSTED_S)
    scene.tracker.note_success("pod a/other", "pool p")
    assert scene.details(EXHAUSTED_S) == []


def test_an_oversized_block_is_reported_only_if_the_client_retries() -> None:
    """
    A request for an oversized block is reported only if the client retries.

    Its reason is also `exhausted`, but the pool may be empty.
    """
    scene = Scene()
    refusal = Refusal(Reason.EXHAUSTED, "pool p has no block of 512", findings=(Reference(POOL_FULL, "p"),))
    found = []
    for now in (0, 15, 30):
        scene.now = now
        scene.tracker.note_response(Allocate("vm"), refusal)
        found.append(len(scene.details(now + EXHAUSTED_S)))

    assert found == [0, 0, 1]


def test_the_controller_and_dry_runs_are_ignored() -> None:
    """
    Rejections of dry runs and of the controller's requests are ignored.

    The controller tries addresses in turn, and reports its unserved objects itself.
    """
    tracker = RefusalTracker()
    for request in (Allocate("service/a/b"), Allocate("claim/a/b"), Allocate("vm", dry_run=True)):
        tracker.note_response(request, Refusal(Reason.EXHAUSTED, "full"))

    assert tracker.is_empty


def test_findings_are_bounded() -> None:
    """Findings have a bounded size, because clients choose the names and the findings must fit in packets."""
    scene = Scene()
    for number in range(2 * GROUPS_MAX):
        request = Allocate("k" * 512, wants=(Want(pools=(f"p{number}",)),))
        scene.tracker.note_response(request, Refusal(Reason.EXHAUSTED, "\ud800\n" + "x" * 5000))
    details = scene.details(EXHAUSTED_S)

    assert len(details) == FINDINGS_MAX
    assert all(detail.isprintable() and len(detail) <= DETAIL_CHARACTERS_MAX for detail in details)
    assert f"{GROUPS_MAX - FINDINGS_MAX} more" in details[-1]


def test_one_refusal_of_a_full_pool_is_left_to_its_own_finding() -> None:
    """One rejection from a full pool is not reported here, so filling a pool passes a local `check`."""
    now = [0.0]
    tracker = RefusalTracker(lambda: now[0])
    refusal = Refusal(Reason.EXHAUSTED, "pool tiny is full", findings=(Reference(POOL_FULL, "tiny"),))
    tracker.note_response(Allocate("k"), refusal)
    now[0] = 2 * EXHAUSTED_S

    assert tracker.problems() == []
