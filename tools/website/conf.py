"""
The Sphinx configuration of `make docs`, which builds the repository's Markdown files into a website.

The files are written for GitHub, so the website has the same paths and anchors as they have there.
"""

from __future__ import annotations

import functools
import os
import re
import shutil
from pathlib import Path
from urllib.parse import urlsplit

from docutils import nodes
from sphinx.application import Sphinx
from sphinx.errors import ConfigError
from sphinx.search.en import SearchEnglish
from sphinx.util import logging

ROOT = Path(__file__).resolve().parents[2]
INDEX = ROOT / "docs" / "README.md"
FOR_CONTRIBUTORS = ["ARCHITECTURE.md", "CONTRIBUTING.md", "docs/design/*", "docs/reference/*-internal.md"]
"""The pages that the website omits. Links to them lead to the source files."""
IMAGE = os.environ.get("IMAGE", "")
"""The repository of the published image, or nothing if readers must build their own."""
PLACEHOLDER = re.compile(r"(--image |image\.repository=|IMAGE=)registry\.example\.org/weaveipam\b")
"""The image in an install command. Examples of the reader's own registry do not match."""
BUILD_STEPS = re.compile(r"^<!-- unpublished -->$.*?^<!-- /unpublished -->$", re.MULTILINE | re.DOTALL)
COMMANDS_MARKER = "<!-- `make docs` replaces the rest of this page with the commands' help texts. -->"

project = html_title = "weaveipam"
extensions = ["myst_parser"]
root_doc = "README"
include_patterns = ["*.md", "docs/**.md", "deploy/helm/weaveipam/README.md"]
exclude_patterns = [".*", "build", *FOR_CONTRIBUTORS]
# Typographic quotes and dashes would break flags that readers copy.
smartquotes = False
highlight_language = "none"
# Pygments does not know every language, and rejects examples that contain an ellipsis.
suppress_warnings = ["misc.highlighting_failure"]

myst_heading_anchors = 6
# MyST cannot resolve links to HTML anchors, so `rewrite_links` handles all links.
myst_all_links_external = True

html_theme = "furo"
html_static_path = ["website.css", "website.js"]
html_css_files = ["website.css"]
html_js_files = [("website.js", {"defer": "defer"})]
html_search_scorer = str(Path(__file__).with_name("search_scorer.js"))
html_copy_source = False
html_show_copyright = False
html_use_index = False

log = logging.getLogger(__name__)


class SearchWithNumbers(SearchEnglish):  # type: ignore[misc]  # mypy runs without Sphinx
    """Also indexes numbers, because operators search for ports and error codes."""

    def word_filter(self, word: str) -> bool:
        """Returns whether the word belongs in the index."""
        return word not in self.stopwords


def toctree(entries: list[str], option: str) -> str:
    """Returns a MyST directive that adds pages to the navigation, without showing them on the page."""
    return "\n".join(["", "```{toctree}", ":hidden:", option, "", *entries, "```", ""])


def navigation() -> str:
    """Returns one section for each heading of the index. A page appears where it is first linked."""
    directives = toctree(["Find a guide <docs/README>"], "")
    listed: set[Path] = set()
    for section in INDEX.read_text().split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        entries = []
        for link in re.findall(r"\]\(([^)#]+\.md)\)", text):
            page = (INDEX.parent / link).resolve()
            if page not in listed and not any(map(page.match, FOR_CONTRIBUTORS)):
                listed.add(page)
                entries.append(str(page.relative_to(ROOT)))
        directives += toctree(entries, f":caption: {heading}")
    return directives


def add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    """Appends the navigation to the source of the home page."""
    if name == root_doc:
        source[0] += navigation()


def add_command_reference(_app: Sphinx, name: str, source: list[str]) -> None:
    """Ends the page about commands with the file $COMMAND_REFERENCE, which `make docs` has generated."""
    if name != "docs/reference/cli":
        return
    handwritten, found, _ = source[0].partition(COMMANDS_MARKER)
    if not found:
        raise ConfigError(f"{name}.md has no place for the commands. Add this line: {COMMANDS_MARKER}")
    source[0] = handwritten + Path(os.environ["COMMAND_REFERENCE"]).read_text()


def use_published_image(_app: Sphinx, _name: str, source: list[str]) -> None:
    """Puts the published image into the install commands, and omits the steps that build one."""
    text = PLACEHOLDER.sub(lambda match: match[1] + IMAGE, BUILD_STEPS.sub("", source[0]))
    heading = "### Build the image\n"
    source[0] = text.replace(heading, f"{heading}\nSkip this step to use the published image, `{IMAGE}`.\n")


def mark_warnings(_app: Sphinx, document: nodes.document) -> None:
    """Lets the style sheet colour the block quotes that are warnings."""
    for quote in document.findall(nodes.block_quote):
        if quote.astext().startswith("Warning:"):
            quote["classes"].append("warning")


def use_github_anchors(_app: Sphinx, document: nodes.document) -> None:
    """Gives each heading the anchor that it has on GitHub, because alerts and messages refer to it."""
    for section in document.findall(nodes.section):
        section["ids"] = [section["slug"]]


@functools.cache
def anchors(app: Sphinx, name: str) -> set[str]:
    """Returns the anchors of a page's headings, and its HTML anchors."""
    document = app.env.get_doctree(name)
    html = "".join(raw.astext() for raw in document.findall(nodes.raw))
    headings = {section["slug"] for section in document.findall(nodes.section)}
    return headings | set(re.findall(r'<a id="([^"]+)"', html))


def rewrite_links(app: Sphinx, document: nodes.document, name: str) -> None:
    """Points relative links at the built pages or at the source files, and reports the broken ones."""
    page = ROOT / f"{name}.md"
    for link in document.findall(nodes.reference):
        url = urlsplit(link.get("refuri", ""))
        # The links of the navigation are marked as internal, and Sphinx has already resolved them.
        if url.scheme or link.get("internal"):
            continue
        target = (page.parent / url.path).resolve() if url.path else page
        if not target.exists():
            log.warning("broken link: %s does not exist", url.path, location=link)
            continue
        target_name = os.path.relpath(target, ROOT).removesuffix(".md")
        if target_name not in app.env.found_docs:
            link["refuri"] = url._replace(path=source_url(target, Path(app.outdir, name).parent)).geturl()
            continue
        if url.fragment and url.fragment not in anchors(app, target_name):
            log.warning("broken link: %s.md has no anchor #%s", target_name, url.fragment, location=link)
        link["refuri"] = url._replace(path=re.sub(r"\.md$", ".html", url.path)).geturl()


def source_url(source: Path, page_directory: Path) -> str:
    """Returns the URL of a source file under $SOURCE_URL, or else its relative path in the checkout."""
    if base := os.environ.get("SOURCE_URL"):
        return f"{base}/{source.relative_to(ROOT)}"
    return os.path.relpath(source, page_directory)


def add_home_page(app: Sphinx, error: Exception | None) -> None:
    """Copies the README to the name that web servers look for."""
    if error is None:
        shutil.copy(app.outdir / f"{root_doc}.html", app.outdir / "index.html")


def setup(app: Sphinx) -> None:
    """Registers the functions above. Sphinx calls this function."""
    if IMAGE:
        if not re.fullmatch(r"[\w.-]+(:\d+)?(/[a-z0-9._-]+)+", IMAGE):
            raise ConfigError(f"IMAGE={IMAGE} must be lowercase and have no tag, as in ghcr.io/owner/name")
        app.connect("source-read", use_published_image)
    app.add_search_language(SearchWithNumbers)
    app.connect("source-read", add_navigation)
    app.connect("source-read", add_command_reference)
    app.connect("doctree-read", mark_warnings)
    # Sphinx collects the headings for the table of contents at the default priority of 500.
    app.connect("doctree-read", use_github_anchors, priority=400)
    app.connect("doctree-resolved", rewrite_links)
    app.connect("build-finished", add_home_page)
