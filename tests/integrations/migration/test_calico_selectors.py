"""Translating Calico selectors into Kubernetes label selectors."""

import pytest

from weaveipam.integrations.migration.calico_selectors import translate


@pytest.mark.parametrize(
    ("calico", "kubernetes"),
    [
        ("", ""),
        ("all()", ""),
        ("all() || zone == 'a'", ""),
        ("zone == 'a'", "zone=a"),
        ('zone != "a"', "zone!=a"),
        ("has(gpu) && !has(old)", "gpu,!old"),
        ("zone in {'b', 'a'} && example.com/rack not in {\"7\"}", "example.com/rack!=7,zone in (a,b)"),
        ("zone == 'a' || zone in { 'b' }", "zone in (a,b)"),
        ("!(zone == 'a' || has(gpu))", "!gpu,zone!=a"),
        ("zone == ''", "zone="),
        ("in in {'in'}", "in=in"),
        pytest.param("!(" * 25 + "has(gpu)" + ")" * 25, "!gpu", id="deepest"),
        pytest.param(" && ".join(["(has(gpu))"] * 100), "gpu", id="long but shallow"),
    ],
)
def test_the_translation_selects_the_same(calico: str, kubernetes: str) -> None:
    """All conditions that both languages have are translated."""
    assert kubernetes == translate(calico)


@pytest.mark.parametrize("calico", ["!all()", "zone in {}", "has(a) && !all()"])
def test_a_selector_can_select_nothing(calico: str) -> None:
    """A selector can select nothing, which is how Calico's users disable pools."""
    assert translate(calico) is None


@pytest.mark.parametrize(
    ("calico", "why"),
    [
        ("zone == 'a' || has(gpu)", "do not support || between different conditions"),
        ("name contains 'web'", "do not support 'contains'"),
        ("name starts with 'web'", "do not support 'starts with'"),
        ("global()", "do not support global()"),
        ("zone == 'a,b'", "'a,b' is not a valid label value"),
        ("zone = 'a'", "character 5"),
        ("zone == 'a", "character 8"),
        ("(zone == 'a'", "character 13"),
        pytest.param("(" * 5000, "nested more than 50 levels", id="parentheses"),
        pytest.param("!" * 51 + "has(gpu)", "nested more than 50 levels", id="negations"),
    ],
)
def test_the_error_says_what_is_missing(calico: str, why: str) -> None:
    """The error names what Kubernetes lacks: it has fewer operators, and restricts values."""
    with pytest.raises(ValueError, match=r".") as caught:
        translate(calico)
    assert why in str(caught.value)
