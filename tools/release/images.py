"""Parses and formats the container image reference that the release artifacts use."""

from __future__ import annotations

import re
from dataclasses import dataclass

from weaveipam import __version__

IN_MANIFESTS = f"weaveipam:{__version__}"
"""The image reference in the manifests in `deploy/`, which a release replaces."""

_LABEL = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
# The first component is a registry only if it has a dot or a port, or is localhost.
_REGISTRY = rf"{_LABEL}(?:\.{_LABEL})+(?::\d+)?|{_LABEL}:\d+|localhost"
_NAME = re.compile(
    rf"(?:(?P<registry>{_REGISTRY})/)?(?P<path>{_PART}(?:/{_PART})*)"
    r"(?::(?P<tag>\w[\w.-]{0,127}))?(?:@(?P<digest>sha256:[0-9a-f]{64}))?",
    re.ASCII,
)


class ReleaseError(Exception):
    """The release cannot be built. The message explains what to do."""


@dataclass(frozen=True, slots=True)
class Image:
    """A parsed image reference. `registry` and `digest` can be empty."""

    registry: str
    path: str
    tag: str
    digest: str

    @classmethod
    def parse(cls, name: str) -> Image:
        """
        Parses a reference as container runtimes do, except that the tag defaults to the weaveipam version.

        Raises:
            ReleaseError: `name` is not a valid image reference.
        """
        match = _NAME.fullmatch(name)
        if match is None:
            raise ReleaseError(
                f"{name!r} is not the name of an image. Write it in lower case and without https://, such as"
                f" registry.example.org:5000/team/weaveipam. You can add a tag, and @sha256:DIGEST"
            )
        return cls(match["registry"] or "", match["path"], match["tag"] or __version__, match["digest"] or "")

    @property
    def repository(self) -> str:
        """The reference without its tag and digest."""
        return f"{self.registry}/{self.path}" if self.registry else self.path

    def canonical(self) -> Image:
        """Returns the fully qualified reference, with Docker Hub's default registry and namespace."""
        registry = self.registry or "docker.io"
        is_short = registry == "docker.io" and "/" not in self.path
        return Image(registry, f"library/{self.path}" if is_short else self.path, self.tag, self.digest)

    def __str__(self) -> str:
        return f"{self.repository}:{self.tag}" + (f"@{self.digest}" if self.digest else "")
