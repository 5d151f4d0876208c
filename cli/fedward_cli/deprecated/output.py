"""`--output json` and `--output yaml`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Any

import typer


class Format(StrEnum):
    TEXT = "text"
    JSON = "json"
    YAML = "yaml"


Output = Annotated[Format, typer.Option("--output", "-o", case_sensitive=False, hidden=True)]


def show(output: Format, document: Mapping[str, Any]) -> None:
    """Print a command's whole result as one JSON or YAML document."""
    from fedward_cli.jobs.yaml_text import dump_all

    text = json.dumps(document, indent=2, ensure_ascii=False) + "\n"
    typer.echo(text if output is Format.JSON else dump_all([json.loads(text)]), nl=False)


def show_next(output: Format, document: Mapping[str, Any]) -> None:
    """Print one of several documents: JSON on one line, YAML after `---`."""
    if output is Format.JSON:
        typer.echo(json.dumps(document, ensure_ascii=False, separators=(",", ":")))
    else:
        typer.echo("---")
        show(output, document)
