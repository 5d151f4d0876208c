"""A MkDocs hook that shows each example to which the manual links on a page of its own.

A link such as `../../examples/demo.yaml` then works both in the repository and in the built site.
"""

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

_LINK = re.compile(r"\]\(\.\./\.\./(examples/[\w/.-]+)\)")
# The search leaves these pages out, so that code does not outrank the guides.
_PAGE = """---
search: {{exclude: true}}
---
# {name}

````{language}
{code}````
"""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add a page for each linked example."""
    root = Path(config.docs_dir).parent
    names = {name for page in files.documentation_pages() for name in _LINK.findall(page.content_string)}
    for name in sorted(names):
        source = root / name
        page = _PAGE.format(name=name, language=source.suffix.removeprefix("."), code=source.read_text("utf-8"))
        files.append(File.generated(config, f"{name}.md", content=page))
    return files


def on_page_markdown(markdown: str, **_: object) -> str:
    """Point the links to those pages."""
    return _LINK.sub(r"](../\1.md)", markdown)
