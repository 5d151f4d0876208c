"""A MkDocs hook that keeps the addresses of the manual from before it had folders.

`/privacy/#scores` leads to `/explanation/privacy/#scores`. File names must therefore be unique across the folders.
"""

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
    for page in Path(config.docs_dir).glob("*/*.md"):
        folder = Path(config.site_dir) / page.stem
        folder.mkdir(exist_ok=True)
        redirect = _REDIRECT.format(target=f"../{page.parent.name}/{page.stem}/")
        (folder / "index.html").write_text(redirect, encoding="utf-8")
