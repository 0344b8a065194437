"""The standalone script of the kubectl plugin."""

from tools.kubectl_script import PRESETS, SCRIPT, build, build_presets


def test_the_script_is_up_to_date() -> None:
    """The committed script is what `make generate` builds from the modules and the presets."""
    assert build_presets() == PRESETS.read_text(), "run make generate"
    assert build() == SCRIPT.read_text(), "run make generate"
