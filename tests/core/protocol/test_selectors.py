"""
Label selectors are accepted and refused as in Kubernetes. A refusal names the place and what was expected.

The examples are those of "Labels and Selectors" in Kubernetes' documentation, and facts of what the parser in
k8s.io/apimachinery (pkg/labels) accepts.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.core.protocol.selectors import (
    Operator,
    Requirement,
    Selector,
    key_problem,
    labels_problems,
    parse_selector,
    value_problem,
)

VALUES = st.sampled_from(
    ["", "a", "b", "in", "notin", "0", "5", "-5", "05", "7", "9223372036854775808", "A.b_c-d"]
)
LABEL_VALUES = VALUES.filter(lambda value: not value.startswith("-"))
KEYS = st.sampled_from(["a", "b", "in", "notin", "example.com/a", "5"])
LABELS = st.dictionaries(KEYS, VALUES, max_size=4)


@st.composite
def some_requirement(draw: st.DrawFn) -> Requirement:
    """Any requirement on few labels."""
    operator = draw(st.sampled_from(Operator))
    if operator in (Operator.EXISTS, Operator.ABSENT):
        return Requirement(draw(KEYS), operator)
    if operator in (Operator.GREATER, Operator.LESS):
        return Requirement(draw(KEYS), operator, (str(draw(st.integers(0, 9))),))
    values = draw(st.sets(LABEL_VALUES, min_size=1, max_size=3))
    return Requirement(draw(KEYS), operator, tuple(sorted(values)))


SELECTORS = st.lists(some_requirement(), max_size=4).map(
    lambda requirements: Selector(tuple(sorted(set(requirements))))
)


@given(SELECTORS)
def test_the_text_is_the_selector(selector: Selector) -> None:
    """The text of a selector is read as the same selector, and is canonical."""
    assert selector == parse_selector(str(selector))
    assert str(selector) == str(parse_selector(str(selector)))


def meets(labels: dict[str, str], requirement: Requirement) -> bool:
    """Whether labels meet a requirement, by the table in Kubernetes' documentation."""
    value, operator, values = labels.get(requirement.key), requirement.operator, requirement.values
    if operator in (Operator.GREATER, Operator.LESS):
        if value is None or not value.lstrip("-").isdigit() or len(value) > 18:
            return False
        bound = int(values[0])
        return int(value) > bound if operator is Operator.GREATER else int(value) < bound
    return {
        Operator.IN: value in values,
        Operator.NOT_IN: value not in values,
        Operator.EXISTS: value is not None,
        Operator.ABSENT: value is None,
    }[operator]


@given(st.lists(some_requirement(), max_size=4), LABELS)
def test_all_requirements_must_be_met(requirements: list[Requirement], labels: dict[str, str]) -> None:
    """A selector matches exactly the labels that meet each of its requirements, in any order."""
    expected = all(meets(labels, requirement) for requirement in requirements)

    assert expected == parse_selector(" , ".join(map(str, requirements))).matches(labels)


PIECES = st.sampled_from([*"ab5/.-=!<>(), \t\r\n", " in ", " notin (", "é", "\0"])


@given(st.lists(PIECES, max_size=12))
def test_any_text_is_read_or_refused(pieces: list[str]) -> None:
    """Any text is either parsed, or rejected with an error that names one of its characters."""
    text = "".join(pieces)
    try:
        selector = parse_selector(text)
    except ValueError as error:
        place = str(error).removeprefix("character ").split(" ", 1)[0]
        assert 1 <= int(place) <= len(text) + 1
        return
    assert selector == parse_selector(str(selector))


# From the sections "Equality-based requirement", "Set-based requirement" and "LIST and WATCH filtering".
@pytest.mark.parametrize(
    ("text", "labels", "expected"),
    [
        ("environment = production", {"environment": "production"}, True),
        ("environment = production", {"environment": "qa"}, False),
        ("environment = production", {}, False),
        ("tier != frontend", {"tier": "backend"}, True),
        ("tier != frontend", {}, True),
        ("tier != frontend", {"tier": "frontend"}, False),
        ("environment=production,tier!=frontend", {"environment": "production"}, True),
        ("environment=production,tier!=frontend", {"environment": "production", "tier": "frontend"}, False),
        ("environment in (production, qa)", {"environment": "qa"}, True),
        ("environment in (production, qa)", {"environment": "dev"}, False),
        ("environment in (production, qa)", {}, False),
        ("tier notin (frontend, backend)", {"tier": "cache"}, True),
        ("tier notin (frontend, backend)", {}, True),
        ("tier notin (frontend, backend)", {"tier": "backend"}, False),
        ("partition", {"partition": ""}, True),
        ("partition", {}, False),
        ("!partition", {}, True),
        ("!partition", {"partition": "customerA"}, False),
        ("partition,environment notin (qa)", {"partition": "customerA", "environment": "dev"}, True),
        ("partition,environment notin (qa)", {"environment": "dev"}, False),
        ("partition in (customerA, customerB),environment!=qa", {"partition": "customerB"}, True),
        ("", {"any": "thing"}, True),
        ("", {}, True),
    ],
)
def test_documented_examples(text: str, labels: dict[str, str], expected: bool) -> None:
    """The examples in the Kubernetes documentation work as documented."""
    assert expected == parse_selector(text).matches(labels)


@pytest.mark.parametrize(
    ("text", "value", "expected"),
    [
        ("cores>8", "9", True),
        ("cores>8", "8", False),
        ("cores<8", "7", True),
        ("cores<8", "8", False),
        ("cores<8", "+7", True),
        ("cores<8", "-7", True),
        ("cores>8", "09", True),
        ("cores > 8", "many", False),
        ("cores>8", "9.5", False),
        ("cores>8", "", False),
        ("cores>8", "1_000", False),
        ("cores>8", "9223372036854775807", True),
        ("cores>8", "9223372036854775808", False),
        ("cores<8", "9" * 5000, False),
        ("cores>8", "٩", False),
        ("cores>8", None, False),
        ("cores<8", None, False),
    ],
)
def test_greater_and_less_compare_integers(text: str, value: str | None, expected: bool) -> None:
    """`>` and `<` compare 64-bit integers. A label that is missing, or is not an integer, never matches."""
    assert expected == parse_selector(text).matches({} if value is None else {"cores": value})


@pytest.mark.parametrize(
    ("text", "canonical"),
    [
        ("x=a,y=b,z=c", "x=a,y=b,z=c"),
        ("z=c, y = b ,x==a", "x=a,y=b,z=c"),
        ("x=", "x="),
        ("x= ,z= ", "x=,z="),
        ("x!=", "x!="),
        ("!  x", "!x"),
        ("x>1,z<5", "x>1,z<5"),
        ("x>007", "x>7"),
        ("\rx", "x"),
        ("\t\n ", ""),
        ("x in (b,a,b)", "x in (a,b)"),
        ("x in (a)", "x=a"),
        ("x notin (a)", "x!=a"),
        ("x in(a,b)", "x in (a,b)"),
        ("foo  in\t ( abc , def )", "foo in (abc,def)"),
        ("x notin\n (abc,def),bar,z in (),w", "bar,w,x notin (abc,def),z="),
        ("x in (abc,)", "x in (,abc)"),
        ("x in (foo,,baz),y,z notin ()", "x in (,baz,foo),y,z!="),
        ("x in (a,,)", "x in (,a)"),
        ("notin=in", "notin=in"),
        ("in in (in, notin), notin", "in in (in,notin),notin"),
        ("in", "in"),
        ("0.1.2.domain/99 notin (10.10.100.1, tick.tack)", "0.1.2.domain/99 notin (10.10.100.1,tick.tack)"),
        ("a,!a,a=1", "a=1,a,!a"),
    ],
)
def test_each_selector_has_one_text(text: str, canonical: str) -> None:
    """A selector's canonical text is sorted by key, has sorted values, and uses the shortest operators."""
    assert canonical == str(parse_selector(text))


@pytest.mark.parametrize(
    ("text", "character", "problem"),
    [
        ("x=a||y=b", 3, "'a||y' is not a valid label value: expected 1 to 63 letters"),
        ("x==a==b", 5, "found '==', expected ',' before the next requirement, or the end"),
        ("!x=a", 3, "found '=', expected ',' before the next requirement, or the end"),
        ("x<a", 3, "'a' is not a 64-bit integer"),
        ("x>-1", 3, "'-1' is not a valid label value"),
        ("x> 9223372036854775808", 4, "'9223372036854775808' is not a 64-bit integer"),
        ("x>=5", 3, "found '=', expected an integer after '>'"),
        ("x>", 3, "found the end, expected an integer after '>'"),
        ("x<,y", 3, "found ',', expected an integer after '<'"),
        ("x y", 3, "found 'y', expected '=', '==', '!=', '>', '<', 'in' or 'notin', or ','"),
        ("x && y", 3, "found '&&', expected '='"),
        ("x=a b", 5, "found 'b', expected ',' before the next requirement, or the end"),
        ("x=(a)", 3, "found '(', expected a value after '='"),
        ("x in", 5, "found the end, expected '(' and values"),
        ("x in a", 6, "found 'a', expected '(' and values"),
        ("x notin (a", 11, "found the end, expected ',' or ')'"),
        ("x in (a b)", 9, "found 'b', expected ',' or ')'"),
        ("x in ((a))", 7, "found '(', expected a value or ')'"),
        ("x in (a,b!)", 10, "found '!', expected ',' or ')'"),
        ("x in (a))", 9, "found ')', expected ',' before the next requirement, or the end"),
        ("x in (a, -b)", 10, "'-b' is not a valid label value"),
        ("x,", 3, "found the end, expected a label key, optionally preceded by '!'"),
        ("x,,y", 3, "found ',', expected a label key, optionally preceded by '!'"),
        (",x", 1, "found ',', expected a label key, optionally preceded by '!'"),
        ("=a", 1, "found '=', expected a label key, optionally preceded by '!'"),
        ("!", 2, "found the end, expected a label key"),
        ("!!x", 2, "found '!', expected a label key"),
        ("x, -y", 4, "'-y' is not a valid label name: expected 1 to 63 letters"),
        ("Foo.com/x", 1, "'Foo.com' before the slash of 'Foo.com/x' is not a DNS subdomain"),
        ("a/b/c=1", 1, "'a/b' before the slash of 'a/b/c' is not a DNS subdomain"),
        ("a/=1", 1, "'' after the slash of 'a/' is not a valid label name"),
        ("/a=1", 1, "'' before the slash of '/a' is not a DNS subdomain"),
        ("x=é", 3, "'é' is not a valid label value"),
    ],
)
def test_errors_name_the_place(text: str, character: int, problem: str) -> None:
    """A syntax error gives the first wrong character, and what was expected there."""
    with pytest.raises(ValueError, match=r"^character") as caught:
        parse_selector(text)

    assert str(caught.value).startswith(f"character {character} of selector {text!r}: {problem}")


@pytest.mark.parametrize(
    ("key", "good"),
    [
        ("a", True),
        ("A", True),
        ("1", True),
        ("a-b_c.d", True),
        ("a" * 63, True),
        ("a" * 64, False),
        ("", False),
        ("-a", False),
        ("a.", False),
        ("a b", False),
        ("a\n", False),
        ("é", False),
        ("example.com/a", True),
        ("x/a", True),
        ("1.2.3/a", True),
        ("a-b.c--d/e", True),
        ("d" * 253 + "/" + "a" * 63, True),
        ("d" * 254 + "/a", False),
        ("example.com/", False),
        ("/a", False),
        ("Example.com/a", False),
        ("exam_ple.com/a", False),
        ("example..com/a", False),
        (".example.com/a", False),
        ("example.com./a", False),
        ("-example.com/a", False),
        ("example.com/a/b", False),
        ("example.com\n/a", False),
    ],
)
def test_keys(key: str, good: bool) -> None:
    """A key is a name of up to 63 characters, perhaps after a DNS subdomain of up to 253 and a slash."""
    assert good == (key_problem(key) is None)


@pytest.mark.parametrize(
    ("value", "good"),
    [
        ("", True),
        ("a", True),
        ("10.10.100.1", True),
        ("A_b-c.9", True),
        ("a" * 63, True),
        ("a" * 64, False),
        ("_a", False),
        ("a-", False),
        ("a/b", False),
        ("a:b", False),
        ("a\n", False),
        (" ", False),
        ("٣", False),
    ],
)
def test_values(value: str, good: bool) -> None:
    """A value is empty, or a name of up to 63 characters."""
    assert good == (value_problem(value) is None)


def test_every_wrong_label_is_named() -> None:
    """Each invalid label key or value gets its own message."""
    assert [] == labels_problems({"tier": "cache", "example.com/zone": ""})

    problems = labels_problems({"-a": "x", "b": "y z", "c": True, 5: "x"})

    assert ["'-a' is not a va", "b: 'y z' is not ", "c: expected a te", "expected a text,"] == [
        problem[:16] for problem in problems
    ]
