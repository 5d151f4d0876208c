"""Read YAML 1.2 within limits, and write YAML that means the same to Fedward and to kubectl."""

from __future__ import annotations

import json
import re
import warnings
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import yaml
from ruamel.yaml import YAML, events
from ruamel.yaml.constructor import SafeConstructor
from ruamel.yaml.error import MarkedYAMLError, YAMLError

MAX_NBYTES = 4 * 2**20
MAX_DEPTH = 32
MAX_VALUES = 100_000
"""The most values in a YAML text. Like the limits on size and depth, it applies with all aliases expanded."""

OLD_BOOLEANS = frozenset({"y", "n", "yes", "no", "on", "off"})
"""Booleans in YAML 1.1, which kubectl reads, and text in YAML 1.2."""


class YamlError(ValueError):
    """A text cannot be read; the message has the place and the cause."""


def load_all(text: str | bytes) -> list[Any]:
    """Return the documents of a text as JSON data. Bytes are UTF-8, or UTF-16 with a byte order mark.

    Raises:
        YamlError: it is no YAML, repeats a key, exceeds a limit, or has a value that JSON lacks.
    """
    if len(text) > MAX_NBYTES:
        raise YamlError(f"is larger than {MAX_NBYTES >> 20} MiB; put large code into an image")
    try:
        with warnings.catch_warnings(action="ignore"):  # about an anchor that is used again, which is valid
            _Limits().check(_reader().parse(text))
            documents: list[Any] = json.loads(json.dumps(list(_reader().load_all(text)), allow_nan=False))
    except YamlError:
        raise
    except MarkedYAMLError as error:
        cause = ", ".join(filter(None, (error.context, error.problem)))
        raise YamlError(f"is not YAML: {cause} ({_place(error.problem_mark or error.context_mark)})") from error
    except (YAMLError, AssertionError) as error:  # ruamel.yaml asserts that a %YAML version exists
        raise YamlError(f"is not YAML in UTF-8: {str(error).splitlines()[0]}") from error
    except (ValueError, TypeError, LookupError) as error:
        raise YamlError(f"may contain only text, finite numbers, booleans, lists and maps: {error}") from error
    return documents


class _Constructor(SafeConstructor):
    """Leaves dates and `=` as text, as the core schema of YAML 1.2 does."""


for _tag in ("timestamp", "value"):
    _Constructor.add_constructor(f"tag:yaml.org,2002:{_tag}", SafeConstructor.construct_yaml_str)


def _reader() -> YAML:
    reader = YAML(typ="safe", pure=True)  # the C parser reads YAML 1.1
    reader.Constructor = _Constructor
    return reader


def _place(mark: Any) -> str:
    return f"line {mark.line + 1}, column {mark.column + 1}"


@dataclass(slots=True)
class _Node:
    """The size and depth that a YAML value has once its aliases are expanded."""

    anchor: str | None = None
    text: str | None = None
    is_map: bool = False
    values: int = 1
    characters: int = 0
    depth: int = 0
    children: int = 0
    keys: set[str] = field(default_factory=set)


class _Limits:
    """Checks the YAML parser's events for size, depth and duplicate keys, before any alias is expanded."""

    def __init__(self) -> None:
        self._open = [_Node()]
        self._anchors: dict[str, _Node] = {}

    def check(self, stream: Iterable[Any]) -> None:
        for event in stream:
            try:
                self._take(event)
            except YamlError as error:
                raise YamlError(f"{_place(event.start_mark)}: {error}") from None

    def _take(self, event: Any) -> None:
        if isinstance(event, events.CollectionStartEvent):
            self._check_depth(1)
            self._anchors.pop(event.anchor or "", None)
            self._open.append(_Node(event.anchor, is_map=isinstance(event, events.MappingStartEvent), depth=1))
        elif isinstance(event, events.CollectionEndEvent):
            self._add(self._open.pop())
        elif isinstance(event, events.ScalarEvent):
            if not event.style and re.fullmatch(r"[-+]?0[0-9]+", event.value):
                raise YamlError(f"kubectl reads {event.value} as octal; remove the leading zero, or add quotes")
            self._add(_Node(event.anchor, event.value, characters=len(event.value)))
        elif isinstance(event, events.AliasEvent):
            if event.anchor not in self._anchors:
                cause = f"the alias *{event.anchor} has no complete anchor before it"
                raise YamlError(f"{cause}; add quotes if it is text")
            self._add(self._anchors[event.anchor])

    def _check_depth(self, depth: int) -> None:
        if len(self._open) - 1 + depth > MAX_DEPTH:
            raise YamlError(f"lists and maps are nested more than {MAX_DEPTH} deep")

    def _add(self, node: _Node) -> None:
        self._check_depth(node.depth)
        if node.anchor:
            self._anchors[node.anchor] = node
        parent = self._open[-1]
        is_key = parent.is_map and parent.children % 2 == 0
        # ruamel.yaml's own check passes over maps with a merge key.
        if is_key and node.text is not None:
            if node.text in parent.keys:
                raise YamlError(f'the key "{node.text}" is repeated; join both into one')
            parent.keys.add(node.text)
        parent.children += 1
        parent.values += node.values
        parent.characters += node.characters
        parent.depth = max(parent.depth, node.depth + 1)
        if parent.values > MAX_VALUES or parent.characters > MAX_NBYTES:
            limits = f"{MAX_VALUES:,} values or {MAX_NBYTES >> 20} MiB"
            raise YamlError(f"has more than {limits}, counting each alias anew")


def dump_all(documents: Iterable[Any]) -> str:
    """Write JSON data so that YAML 1.1 and 1.2 read the same values."""
    return yaml.dump_all(documents, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=120)


class _Dumper(yaml.SafeDumper):
    """Writes YAML 1.1, and also quotes what YAML 1.2 or kubectl would not take for text."""

    def represent_text(self, text: str) -> yaml.Node:
        style = None
        if re.search("[\x85\u2028\u2029]", text):  # line breaks in YAML 1.1 only
            style = '"'
        elif "\n" in text:
            style = "|"
        elif text.lower() in OLD_BOOLEANS or re.match(r"[-+]?[._0-9]", text):
            style = "'"
        return self.represent_scalar("tag:yaml.org,2002:str", text, style=style)

    def represent_items(self, items: list[Any]) -> yaml.Node:
        are_numbers = all(isinstance(each, int | float) for each in items)
        return self.represent_sequence("tag:yaml.org,2002:seq", items, flow_style=are_numbers)


_Dumper.add_representer(str, _Dumper.represent_text)
_Dumper.add_representer(list, _Dumper.represent_items)
