"""The content of the controller's ConfigMap."""

from __future__ import annotations

from weaveipam.controller.nodes.bindings import NodesConfigMap, status_of
from weaveipam.kube.events import Event


def test_what_is_stored_is_read_again() -> None:
    """The cluster, bindings, other members and status are the same after writing and reading."""
    status = status_of([Event("NodesMissing", "a and b run")])
    stored = NodesConfigMap("c0ffee", {"n1#0001": "uid-1", "n2#0002": "uid-2"}, status, ("db#0003",))
    stored.registered = {"n4#0004": "uid-4"}
    assert "n4#0004" == stored.data()["registered.uid-4"]

    assert stored.data() == NodesConfigMap.of({"data": stored.data()}).data()
    assert "NodesMissing: a and b run\n" == stored.data()["status"]


def test_an_empty_object_says_nothing() -> None:
    """A missing ConfigMap, or one without data as in the manifest, is read as having no content."""
    assert NodesConfigMap().data() == NodesConfigMap.of({"metadata": {"name": "weaveipam-nodes"}}).data()


def test_lines_that_are_no_bindings_are_passed_over() -> None:
    """Lines that are not valid bindings are skipped, because an operator may have edited the ConfigMap."""
    assert {"n1#0001": "uid-1"} == NodesConfigMap.of(
        {"data": {"bindings": "# mine\n\nn1#0001 uid-1\nn2"}}
    ).bindings
