"""Templates for `-o jsonpath=`."""

from __future__ import annotations

import pytest

from weaveipam.cli.jsonpath_template import fill_template, parse_template

DOCUMENT = {
    "ready": True,
    "labels": {"app.io/name": "web", "k-8": None},
    "pools": [{"name": "a", "ranges": ["x", "y"]}, {"name": "b", "ranges": [], "used": 2}],
}


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("{.ready}", "true"),
        ("ready: {.ready}, {$.labels.k-8}{.none}.", "ready: true, ."),
        ("{.pools[*].name}", "a b"),
        ("{.pools[-1]['name','used']}", "b 2"),
        ('{.pools[?(@.name=="b")].used}', "2"),
        ("{..name}", "a b"),
        (r"{.labels.app\.io/name}", "web"),
        ("{.pools[0].ranges}", '["x","y"]'),
        (r'{range .pools[*]}{.name}{"\t"}{.used}{"\n"}{end}', "a\t\nb\t2\n"),
        ("{range .pools[*]}{range .ranges[*]}<{@}>{end};{end}", "<x><y>;;"),
    ],
)
def test_templates_are_filled_as_by_kubectl(template: str, expected: str) -> None:
    """Several values are separated by spaces, and missing fields are empty."""
    assert expected == fill_template(parse_template(template), DOCUMENT)


@pytest.mark.parametrize(
    ("template", "why"),
    [
        (".ready", r"in braces: \{.ready\}"),
        ("{ready}", "begin with a dot"),
        ("{.pools[}", "pools"),
        ("{.ready", "brace"),
        ('{"x}', "quotation mark"),
        ("{range .pools[*]}{.name}", "end"),
        ("{end}", "not a path"),
        ("{}", "not a path"),
    ],
)
def test_errors_are_explained(template: str, why: str) -> None:
    """The message says what to write, or which expression is wrong."""
    with pytest.raises(ValueError, match=why):
        parse_template(template)
