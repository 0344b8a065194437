"""
The values of `spec.loadBalancerClass` that weaveipam serves.

This module is part of the kubectl plugin's script, so it must run on Python 3.9 without dependencies.
"""

from __future__ import annotations

from collections.abc import Mapping

CLASSES = ("weaveipam.io/weaveipam", "purelb.io/purelb", "purelb.io/purelbv2")
"""The classes that are always served. The first one is weaveipam's own."""
CLASSLESS_KEY = "without-class"
"""The setting that controls whether Services without a class are served."""
OTHERS_KEY = "other-classes"
"""The setting that lists additional classes, because Kubernetes forbids changing a Service's class."""


def served_classes(settings: Mapping[str, str]) -> frozenset[str]:
    """
    Returns the classes to serve, given the data of the ConfigMap `weaveipam-services`.

    An empty string in the result represents Services without a class.
    """
    classes = frozenset((*CLASSES, *settings.get(OTHERS_KEY, "").replace(",", " ").split()))
    return classes if settings.get(CLASSLESS_KEY, "").strip().lower() == "ignore" else classes | {""}


def how_to_serve(name: str) -> str:
    """Returns instructions for making weaveipam serve a class, worded as the end of a sentence."""
    return (
        f"add {name} to {OTHERS_KEY} in the ConfigMap weaveipam-services, "
        f"or to the Helm value services.settings.{OTHERS_KEY}"
    )
