"""A MkDocs hook that shows documents from outside `docs`, such as the changelog, as pages of the site.

Links to and from them are written for the repository, and this hook adapts them to the site.
"""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

_PAGES = {
    "ADVISORIES.md": "reference/advisories.md",
    "CHANGELOG.md": "reference/changelog.md",
    "CONTRIBUTING.md": "project/contributing.md",
    "SECURITY.md": "project/security.md",
    "bench/README.md": "project/benchmarks.md",
    "tests/README.md": "project/tests.md",
    "tests/stored/README.md": "project/stored-samples.md",
}
"""Each document's path in the repository, and in the site."""
_DOCUMENTS = {page: document for document, page in _PAGES.items()}
_LINK = re.compile(r"(?<=\]\()[\w./-]+\.md")
# The search leaves these pages out, so that they do not outrank the guides.
_HEADER = "---\nsearch: {exclude: true}\n---\n"


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add a page for each document."""
    root = Path(config.docs_dir).parent
    for document, page in _PAGES.items():
        files.append(File.generated(config, page, content=_HEADER + (root / document).read_text("utf-8")))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Point a page's links to where their targets are in the site."""
    in_site = page.file.src_uri
    in_repository = _DOCUMENTS.get(in_site, f"docs/{in_site}")

    def adapt(link: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(in_repository), link[0]))
        target_in_site = _PAGES.get(target, target.removeprefix("docs/"))
        return posixpath.relpath(target_in_site, posixpath.dirname(in_site) or ".")

    return _LINK.sub(adapt, markdown)
