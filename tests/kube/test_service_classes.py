"""The classes that the settings of Services choose."""

from __future__ import annotations

from weaveipam.kube.service_classes import CLASSES, served_classes


def test_other_classes_are_added() -> None:
    """
    Additional classes are separated by commas or spaces.

    An empty entry does not mean "without a class".
    """
    settings = {"other-classes": "metallb,, example.org/LB\n", "without-class": "ignore"}

    assert {*CLASSES, ""} == served_classes({})
    assert {*CLASSES, "metallb", "example.org/LB"} == served_classes(settings)
