"""The standalone script of the kubectl plugin."""

from tools.kubectl_script import SCRIPT, build


def test_the_script_is_up_to_date() -> None:
    """The committed script is what `make generate` builds from the modules."""
    assert build() == SCRIPT.read_text(), "run make generate"
