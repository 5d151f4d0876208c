"""Accept the first release's forms of options, which Typer cannot parse."""

from __future__ import annotations

import re
from collections.abc import Sequence

METRICS_ADDRESS = "127.0.0.1:9464"
ADDRESS = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[^\s:/]+):([0-9]{1,5})")


def normalised(words: Sequence[str]) -> list[str]:
    """Rewrite command-line arguments into a form that Typer can parse.

    `--context` and `--kubeconfig` move before the subcommand, and `--metrics` without a value gets the default address.
    """
    pending = list(words)
    if pending[:1] == ["__complete"]:
        return ["__complete", "--", *pending[1:]]
    front: list[str] = []
    rest: list[str] = []
    while pending and pending[0] != "--":
        word = pending.pop(0)
        if word.startswith(("--context=", "--kubeconfig=")):
            front.append(word)
        elif word in ("--context", "--kubeconfig") and pending:
            front.append(f"{word}={pending.pop(0)}")
        elif word == "--metrics" and not (pending and ADDRESS.fullmatch(pending[0])):
            rest.append(f"--metrics={METRICS_ADDRESS}")
        else:
            rest.append(word)
    return front + rest + pending
