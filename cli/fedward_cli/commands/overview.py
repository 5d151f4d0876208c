"""The list of commands in `fedward --help`, and the error message for an unknown command."""

from __future__ import annotations

import inspect
import re
from difflib import get_close_matches
from typing import Any

from typer.core import TyperGroup

_SUMMARIES = {
    "For researchers": {
        "data": "Import, check or split a dataset.",
        "run": "Train a model on this machine.",
        "predict": "Apply a trained model to new scans.",
        "evaluate": "Evaluate a trained model on labelled scans.",
        "compare": "Compare federated, pooled and single-site training.",
        "plan": "Show a job's settings, and why they were chosen.",
        "watch": "Show a job's progress until it ends.",
        "report": "Write a job's report, or compare several jobs.",
        "track": "Log a run to MLflow.",
        "phantom": "Generate synthetic scans to try Fedward with.",
        "examples": "Copy the examples into a folder.",
    },
    "For hospitals": {
        "review": "Show what a job would do with your data.",
        "approve": "Approve a job.",
        "decline": "Decline a job, or withdraw its approval.",
        "models": "List and fetch the models that you have received.",
        "audit": "Check what has left the hospital.",
    },
    "For the hub": {
        "invite": "Invite a hospital.",
        "revoke": "Remove a hospital's access.",
        "authority": "Replace the certificate authority (CA).",
        "dump": "Back up the hub, including the key of its CA.",
    },
    "For hospitals and the hub": {"doctor": "Diagnose problems with an installation."},
    "For everybody": {"manual": "Print a page of the manual."},
}
_SYNONYMS = {
    "run": ("train", "fit", "start", "simulate"),
    "compare": ("benchmark", "study", "baselines"),
    "predict": ("infer", "inference", "segment", "classify"),
    "evaluate": ("test", "validate", "score"),
    "watch": ("status",),
    "report": ("describe",),
    "dump": ("backup",),
    "manual": ("docs", "man"),
    "--install-completion": ("completion",),
    "data check": ("check",),
    "data import": ("import",),
    "data split": ("split",),
    "audit verify": ("verify",),
    "--help": ("help",),
    "--version": ("version",),
}
"""Words that people try in place of each command."""


class Overview(TyperGroup):
    """The top-level command. Contexts are untyped, because their class differs between versions of Typer."""

    def list_commands(self, ctx: Any) -> list[str]:
        grouped = [name for summaries in _SUMMARIES.values() for name in summaries]
        return list(dict.fromkeys([*grouped, *super().list_commands(ctx)]))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        for readers, summaries in _SUMMARIES.items():
            for name, summary in summaries.items():
                command: Any = self.commands[name]
                command.rich_help_panel = readers
                command.short_help = summary
        _tidy_help(self, ctx)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        typed = args[0]
        if typed not in self.commands and not typed.startswith("-") and not ctx.resilient_parsing:
            meanings = {name: name for name in self.commands}
            meanings |= {word: name for name, words in _SYNONYMS.items() for word in words}
            similar = get_close_matches(typed.lower(), meanings, n=1)
            hint = f" Did you mean '{ctx.command_path} {meanings[similar[0]]}'?" if similar else ""
            ctx.fail(f"No such command {typed!r}.{hint}")
        return super().resolve_command(ctx, args)


def _tidy_help(command: Any, ctx: Any) -> None:
    """Remove the type `<bool>` of switches, and the line breaks within a docstring's paragraphs."""
    command.help = re.sub(r"(?<=\S)\n(?=\S)", " ", inspect.cleandoc(command.help or ""))
    for parameter in command.get_params(ctx):
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
    for subcommand in getattr(command, "commands", {}).values():
        _tidy_help(subcommand, ctx)
