"""Fill the templates of the pages and of the model card."""

from __future__ import annotations

import functools
from datetime import timedelta
from pathlib import Path

from jinja2 import Environment, PackageLoader, StrictUndefined, select_autoescape

from fedward_cli.errors import visible
from fedward_cli.folders.markdown import escape_markdown
from fedward_cli.report import between_sites, charts, classifier, guarantees, screening, wording
from fedward_protocol.files import replacing


def render(template: str, **values: object) -> str:
    """Render a file of `template/`."""
    return _environment().get_template(template).render(**values)


@functools.cache
def _environment() -> Environment:
    """Return the one environment, which keeps the templates that it has compiled."""
    environment = Environment(
        loader=PackageLoader("fedward_cli.report", "template"),
        autoescape=select_autoescape(),  # sites choose their names
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters["duration"] = lambda seconds: str(timedelta(seconds=round(seconds)))
    environment.filters["visible"] = visible
    environment.filters["md"] = escape_markdown
    environment.globals["wording"] = wording
    environment.globals["guarantees"] = guarantees
    environment.globals["charts"] = charts
    environment.globals["classifier"] = classifier
    environment.globals["between_sites"] = between_sites
    environment.globals["screening"] = screening
    return environment


def write_private_page(path: Path, template: str, **values: object) -> None:
    """Render an HTML template into a file that only its owner can read, for pages that show scans or case names."""
    text = render(template, **values)
    with replacing(path, mode=0o600) as file:
        file.write(text.encode())
