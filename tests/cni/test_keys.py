"""Building the allocation key of an attachment outside a CNI call."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cni.framing import Call
from cni.keys import attachment_key
from cni.plugin import Plugin
from weaveipam.core.protocol.requests.allocation import Release


async def test_a_key_is_the_one_that_a_deletion_releases(
    plugin: Plugin, allocator: object, make_call: Callable[..., Call]
) -> None:
    """The plugin has the same key for the same network, container and interface."""
    await plugin.handle(make_call("DEL", container="c_1.x-2"))

    assert [Release(key=attachment_key("net", "c_1.x-2", "eth0"))] == getattr(allocator, "changes", None)


@pytest.mark.parametrize(
    ("names", "why"),
    [
        (("", "c", "eth0"), "'' is not the name of a CNI network"),
        (("a/b", "c", "eth0"), "'a/b' is not the name of a CNI network"),
        (("n" * 201, "c", "eth0"), "is not the name of a CNI network"),
        (("n", "weave:expose", "eth0"), "'weave:expose' is not a container id"),
        (("n", "-c", "eth0"), "'-c' is not a container id"),
        (("n", "c" * 257, "eth0"), "is not a container id"),
        (("n", "c", ""), "'' is not an interface name"),
        (("n", "c", "a-name-of-16-byt"), "is not an interface name"),
    ],
)
def test_names_that_no_call_could_have_are_refused(names: tuple[str, str, str], why: str) -> None:
    """A name that no CNI call could have is rejected with an error that quotes its beginning."""
    with pytest.raises(ValueError, match=why) as caught:
        attachment_key(*names)

    assert len(str(caught.value)) < 150
