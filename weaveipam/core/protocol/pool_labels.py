"""
The part of a pool's encoding that stores settings as reserved labels, on the wire and on disk.

A daemon drops a field that it does not know, but preserves every label, so a setting in this form survives
an upgrade and a rollback. The labels of the initial pools are also hashed into the cluster ID, so the form is
permanent. The codec calls `pack` before it encodes a pool, and `unpack` after it has decoded one. No other
code sees a packed pool.

Members compare digests of their encoded pools, so `pack` must restore exactly what `unpack` was given. A
label therefore becomes a field only if that field would be written in the same way. Any other label, such as
one with a value from a later release, stays among the pool's labels, and affects no other field.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from itertools import count, takewhile
from operator import attrgetter
from typing import Any, NamedTuple

from weaveipam.core.protocol.values import Pool

SERVICES_LABEL = "weaveipam.io/services"
"""The label that stores `Pool.services`."""
LAYER2_LABEL = "weaveipam.io/layer2"
"""If `true`, and `SERVICES_LABEL` is `local`, the pool's mode is `layer2`."""
BGP_LABEL = "weaveipam.io/bgp"
"""If `true`, and `SERVICES_LABEL` is `none`, the pool's mode is `bgp`."""
MANUAL_LABEL = "weaveipam.io/manual"
"""The label that stores `Pool.manual` of a Service pool."""
MASQUERADE_LABEL = "weaveipam.io/masquerade"
"""The label that stores `Pool.masquerade`."""
PODS_LABEL = "weaveipam.io/pods"
"""The label that stores `Pool.pods`."""
_DIGITS_PER_LABEL = 62


def text_labels(key: str, text: str) -> dict[str, str]:
    """
    Encodes arbitrary text as hexadecimal digits in the labels `KEY.0`, `KEY.1` and so on.

    Each value is then a valid Kubernetes label value.

    >>> text_labels("k", "a=b")
    {'k.0': '613d62'}
    """
    digits = text.encode().hex()
    return {
        f"{key}.{offset // _DIGITS_PER_LABEL}": digits[offset : offset + _DIGITS_PER_LABEL]
        for offset in range(0, len(digits), _DIGITS_PER_LABEL)
    }


def labelled_text(key: str, labels: Mapping[str, str]) -> str:
    """Decodes the text that `text_labels` has stored under a key. Raises ValueError if it is corrupt."""
    digits = takewhile(bool, (labels.get(f"{key}.{number}", "") for number in count()))
    return bytes.fromhex("".join(digits)).decode()


class _Format(NamedTuple):
    """How one field is stored."""

    write: Callable[[Any], Mapping[str, str]]
    """Returns the labels for a value that is not the field's default."""
    read: Callable[[Mapping[str, str]], Any]
    """Returns the value in a pool's labels, or the field's default if they have none."""


def _switch(key: str, *, default: bool | None = False) -> _Format:
    values = {"true": True, "false": False}
    return _Format(
        lambda value: {key: "true" if value else "false"},
        lambda labels: values.get(labels.get(key, ""), default),
    )


def _text(key: str) -> _Format:
    def read(labels: Mapping[str, str]) -> str:
        try:
            return labelled_text(key, labels)
        except ValueError:
            return ""

    return _Format(lambda text: text_labels(key, text), read)


def _words(key: str) -> _Format:
    text = _text(key)
    return _Format(lambda words: text.write(" ".join(words)), lambda labels: tuple(text.read(labels).split()))


def _write_mode(mode: str) -> dict[str, str]:
    if mode == "layer2":
        return {SERVICES_LABEL: "local", LAYER2_LABEL: "true"}
    if mode == "bgp":
        return {SERVICES_LABEL: "none", BGP_LABEL: "true"}
    return {SERVICES_LABEL: mode}


def _read_mode(labels: Mapping[str, str]) -> str:
    mode = labels.get(SERVICES_LABEL, "")
    if mode == "local" and labels.get(LAYER2_LABEL) == "true":
        return "layer2"
    if mode == "none" and labels.get(BGP_LABEL) == "true":
        return "bgp"
    return mode


_FORMATS: Mapping[str, _Format] = {
    "services": _Format(_write_mode, _read_mode),
    "restricted": _switch("weaveipam.io/restricted"),
    "masquerade": _switch(MASQUERADE_LABEL, default=None),
    "pods": _switch(PODS_LABEL, default=True),
    "fast_failover": _switch("weaveipam.io/fast-failover"),
    "announcer_selector": _text("weaveipam.io/announcer-selector"),
    "announcer_interfaces": _words("weaveipam.io/announcer-interfaces"),
    "preferred_announcers": _text("weaveipam.io/preferred-announcers"),
    "rebalance": _switch("weaveipam.io/rebalance", default=True),
}
"""The format of each field that is stored in labels."""
_SERVICE_FORMATS = {**_FORMATS, "manual": _switch(MANUAL_LABEL)}
"""
The formats for a Service pool.

Such a pool is always encoded with `manual` set, and with its `service_selector` in place of `pod_selector`.
So its own `manual` needs a label.
"""

FIELDS = (*_FORMATS, "service_selector")
"""The fields of `Pool` that the codec omits."""
_DEFAULTS = {name: Pool.__dataclass_fields__[name].default for name in (*FIELDS, "manual")}
_read_fields = attrgetter(*FIELDS)
_UNSET = tuple(_DEFAULTS[name] for name in FIELDS)


def pack(pool: Pool) -> Pool:
    """Returns the pool as it is encoded, in which all `FIELDS` have their defaults."""
    if _read_fields(pool) == _UNSET:
        return pool
    labels = dict(pool.labels)
    for name, form in (_SERVICE_FORMATS if pool.services else _FORMATS).items():
        if (value := getattr(pool, name)) != _DEFAULTS[name]:
            labels |= form.write(value)
    fields: dict[str, Any] = {name: _DEFAULTS[name] for name in FIELDS}
    if pool.services:
        fields |= {"manual": True, "pod_selector": pool.service_selector}
    return replace(pool, labels=tuple(sorted(labels.items())), **fields)


def unpack(packed: Pool) -> Pool:
    """Returns the pool for which `pack` returns `packed`."""
    if not packed.labels:
        return packed
    pool = packed
    for name, form in _SERVICE_FORMATS.items():  # `services` is first, because `manual` depends on it
        if name in _FORMATS or pool.services:
            candidate = _with_field(pool, name, form)
            if candidate is not pool and pack(candidate) == packed:
                pool = candidate
    return pool


def _with_field(pool: Pool, name: str, form: _Format) -> Pool:
    """Returns the pool with one field in place of its labels, or the same object if it has no such labels."""
    labels = dict(pool.labels)
    value = form.read(labels)
    if value == _DEFAULTS[name]:
        return pool
    fields = {name: value}
    if name == "services":
        fields |= {"manual": False, "pod_selector": "", "service_selector": pool.pod_selector}
    written = form.write(value)
    return replace(pool, labels=tuple(label for label in pool.labels if label[0] not in written), **fields)


def split_labels(labels: Mapping[str, str]) -> tuple[dict[str, Any], dict[str, str]]:
    """
    Returns the fields that labels store, by name, and the remaining labels.

    Unlike `unpack`, it accepts a label that `pack` would write differently, because it reads users' input.
    """
    fields: dict[str, Any] = {}
    remaining = dict(labels)
    for name, form in (_SERVICE_FORMATS if _read_mode(labels) else _FORMATS).items():
        value = form.read(labels)
        if value != _DEFAULTS[name]:
            fields[name] = value
            for key in form.write(value):
                remaining.pop(key, None)
    return fields, remaining
