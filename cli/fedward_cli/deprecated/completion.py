"""`fedward completion SHELL`, and the `fedward __complete WORD...` that its scripts call."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Any


class Shell(StrEnum):
    BASH = "bash"
    ZSH = "zsh"
    FISH = "fish"


SCRIPTS = {
    Shell.BASH: """\
_fedward() {
    local IFS=$'\\n'
    COMPREPLY=($("${COMP_WORDS[0]}" __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _fedward fedward
""",
    Shell.ZSH: """\
#compdef fedward
_fedward() {
    local -a found
    found=(${(f)"$("${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    compadd -a found || _files
}
if [[ ${funcstack[1]} == _fedward ]]; then _fedward; else compdef _fedward fedward; fi
""",
    Shell.FISH: """\
function __fedward_complete
    set -l found (fedward __complete (commandline -opc)[2..] (commandline -ct) 2>/dev/null)
    if set -q found[1]
        string join \\n $found
    else
        __fish_complete_path (commandline -ct)
    end
end
complete -c fedward -f -a '(__fedward_complete)'
""",
}
_KINDS = {
    **{(command, "job"): "federatedjobs" for command in ("watch", "logs", "describe", "report")},
    ("logs", "site"): "federatedsites",
    ("site", "name"): "federatedsites",
    ("approve", "site"): "federatedsites",
    ("approve", "name"): "sitejobs",
}
"""The Kubernetes resource type whose object names complete a parameter, by (command, parameter)."""
_CHOICES = {
    "output": ("text", "json", "yaml"),
    "shell": ("bash", "zsh", "fish"),
    "role": ("hub", "site"),
    "approval": ("automatic", "manual"),
    "effort": ("quick", "full"),
}


def candidates(program: Any, words: Sequence[str]) -> list[str]:
    """Return the shell completions of the last of `words`, which may be empty. `program` is the root command."""
    *before, begun = words or [""]
    command = program
    given: dict[str, str] = {}
    awaited = None
    position = 0
    for word in before:
        if awaited:
            given[awaited.name] = word
            awaited = None
        elif word.startswith("-"):
            name, equals, value = word.partition("=")
            options = (each for each in (*command.params, *program.params) if name in each.opts and not each.is_flag)
            awaited = next(options, None)
            if awaited and equals:
                given[awaited.name] = value
                awaited = None
        elif word in getattr(command, "commands", ()):
            command = command.commands[word]
        else:
            position += 1
    found = _values(command, awaited, given) if awaited else _next_words(command, position, begun, given)
    return sorted({each for each in found if each.startswith(begun)})


def _next_words(command: Any, position: int, begun: str, given: Mapping[str, str]) -> list[str]:
    if begun.startswith("-"):
        return ["--help", *(name for each in command.params for name in each.opts if name.startswith("--"))]
    if hasattr(command, "commands"):
        return [] if position else [name for name in command.commands if not name.startswith("_")]
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    return _values(command, arguments[position], given) if position < len(arguments) else []


def _values(command: Any, parameter: Any, given: Mapping[str, str]) -> list[str]:
    from fedward_cli.cluster.kubectl import ClusterError, kubectl, use, within

    kind = _KINDS.get((command.name, parameter.name))
    if kind is None:
        return list(_CHOICES.get(parameter.name, ()))
    patterns = ("*/result.json", "*/*/result.json") if parameter.name == "job" else ()
    runs = [str(result.parent) for pattern in patterns for result in Path().glob(pattern)]
    use(given.get("context"), given.get("kubeconfig"))
    request = ["get", f"{kind}.fedward.io", "-o", "name", "--request-timeout=3s", *within(given.get("namespace"))]
    try:
        return runs + [line.rpartition("/")[2] for line in kubectl(request).splitlines()]
    except ClusterError:
        return runs
