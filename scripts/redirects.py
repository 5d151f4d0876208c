"""A MkDocs hook that keeps the addresses of the manual from before it had folders.

`/privacy/#scores` leads to `/explanation/privacy/#scores`. File names must therefore be unique across the folders.
"""

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig

# Only the script can keep the anchor, because a browser drops it when it follows a refresh.
_REDIRECT = """<!doctype html>
<meta charset="utf-8">
<title>This page has moved</title>
<link rel="canonical" href="{target}">
<script>location.replace("{target}" + location.hash)</script>
<noscript><meta http-equiv="refresh" content="0; url={target}"></noscript>
<a href="{target}">This page has moved.</a>
"""


def on_post_build(config: MkDocsConfig) -> None:
    """Write a redirect to each page, at the address that lacks the page's folder."""
    docs = Path(config.docs_dir)
    targets = {page.stem: f"{page.parent.name}/{page.stem}" for page in docs.glob("*/[a-z]*.md")}
    # A page that became part of another has no file of its name in a folder, only the one that forwards.
    for page in docs.glob("*.md"):
        if moved := re.match(r"This page has moved to \[(.+?)\.md\]", page.read_text(encoding="utf-8")):
            targets[page.stem] = moved[1]
    for name, target in targets.items():
        folder = Path(config.site_dir) / name
        folder.mkdir(exist_ok=True)
        redirect = _REDIRECT.format(target=f"../{target}/")
        (folder / "index.html").write_text(redirect, encoding="utf-8")
