"""A release understands the name of its image as container runtimes do."""

from __future__ import annotations

import pytest

from tools.release.images import Image, ReleaseError
from weaveipam import __version__

DIGEST = "sha256:" + "5e" * 32


@pytest.mark.parametrize(
    ("name", "repository", "rest"),
    [
        ("registry.example.org/weaveipam", "registry.example.org/weaveipam", f":{__version__}"),
        ("registry.example.org/a/b-c_d:1.10", "registry.example.org/a/b-c_d", ":1.10"),
        ("registry.example.org:5000/weaveipam", "registry.example.org:5000/weaveipam", f":{__version__}"),
        ("registry:5000/weaveipam:Mine", "registry:5000/weaveipam", ":Mine"),
        (f"localhost/weaveipam@{DIGEST}", "localhost/weaveipam", f":{__version__}@{DIGEST}"),
        (f"192.0.2.1:5000/weaveipam:v2@{DIGEST}", "192.0.2.1:5000/weaveipam", f":v2@{DIGEST}"),
    ],
)
def test_the_default_tag_is_the_version(name: str, repository: str, rest: str) -> None:
    """
    The default tag is the version.

    A registry's port is not a tag, and a name with a registry is complete.
    """
    image = Image.parse(name)

    assert (repository, repository + rest, image) == (image.repository, str(image), image.canonical())


@pytest.mark.parametrize(
    ("name", "canonical"),
    [
        ("weaveipam:5000", "docker.io/library/weaveipam:5000"),
        ("team/weaveipam:1", "docker.io/team/weaveipam:1"),
        ("docker.io/weaveipam:1", "docker.io/library/weaveipam:1"),
    ],
)
def test_short_names_are_on_docker_hub(name: str, canonical: str) -> None:
    """
    Short image names refer to Docker Hub.

    They are kept as written, and also have a fully qualified form.
    """
    assert (name, canonical) == (str(Image.parse(name)), str(Image.parse(name).canonical()))


@pytest.mark.parametrize(
    "name",
    [
        "",
        "https://registry.example.org/weaveipam",
        "registry.example.org/Team/weaveipam",
        "registry.example.org/",
        "weaveipam:",
        "weaveipam:0.2.0+mine",
        "weaveipam@sha256:5e",
        "weaveipam\n",
    ],
)
def test_a_wrong_name_is_refused(name: str) -> None:
    """An invalid image name is rejected with a message that includes an example."""
    with pytest.raises(ReleaseError, match=r"is not the name of an image\..* such as registry\.example\.org"):
        Image.parse(name)
