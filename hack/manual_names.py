"""List the names that a manual shows, which the next release must keep.

Usage: python -m hack.manual_names [VERSION]

This writes the list of a release, by default the last one, for `tests/unit/project/test_manual_names.py`.
"""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import yaml

from hack import releases

LIST = releases.ROOT / "tests/unit/project/manual_names.yaml"
_OF_A_POD = ("affinity", "env", "priorityClassName")
_ONLY_IN_PROSE = {
    "python": ("fedward_cli.data.split:split_dataset", "fedward_protocol.plan:Plan"),
    "commands": ("fedward models strip", "fedward models strip --out"),
    "values": (
        *(f"fedward-hub.operator.{name}" for name in (*_OF_A_POD, "topologySpreadConstraints")),
        *(f"fedward-site.operator.{name}" for name in (*_OF_A_POD, "topologySpreadConstraints")),
        *(f"fedward-site.gateway.{name}" for name in _OF_A_POD),
        *(f"fedward-site.{name}" for name in ("clusterDomain", "hub.serverName", "proxy.noProxy")),
    ),
}
"""What guides and advisories tell readers to use, although a release's reference or `values.yaml` may lack it."""


def shown_names(tree: Path) -> dict[str, list[str]]:
    """Return the names in the manual of a source tree, by their kind."""

    def reference(name: str) -> str:
        return (tree / f"docs/reference/{name}.md").read_text("utf-8")

    # The upgrade guide also names what is gone.
    pages = [tree / "README.md", *(page for page in tree.glob("docs/**/*.md") if "upgrading" not in page.name)]
    guides = "\n".join(page.read_text("utf-8") for page in pages)
    found = {
        "python": _python(reference("python")),
        "programs": re.findall(r"python3? -m (fedward[\w.]*)", guides),
        "commands": _commands(reference("commands")),
        "fields": _fields(reference("resources")),
        "values": _values(tree),
        "metrics": metrics_on(reference("metrics")),
        "alerts": re.findall(r"(?m)^### (Fedward\w+)", reference("alerts")),
        "variables": re.findall(r"\bFEDWARD_(?!TEST_)[A-Z_]*[A-Z]\b", guides),
    }
    return {kind: sorted({*names, *_ONLY_IN_PROSE.get(kind, ())}) for kind, names in found.items()}


def metrics_on(page: str) -> Iterator[str]:
    """Yield each metric of the reference page, alone, with its type, and with each of its labels."""
    for name, kind, labels in re.findall(r"(?m)^\| `(fedward_\w+)` \| (\w+) \| (.*?) ?\|", page):
        yield name
        yield f"{name} is a {kind}"
        for label in re.findall(r"`(\w+)`", labels):
            yield f"{name}{{{label}}}"


def _sections(page: str, marks: str) -> Iterator[tuple[str, str, str]]:
    """Yield the marks, the title and the text of each heading whose marks match a pattern."""
    parts = re.split(rf"(?m)^({marks}) (.+)$", page)[1:]
    return zip(parts[::3], parts[1::3], parts[2::3], strict=True)


def _python(page: str) -> Iterator[str]:
    """Yield each name as `module:name`, and each function also with its signature, without the types."""
    module = ""
    for marks, title, text in _sections(page, "#{2,4}"):
        if marks == "##":
            module = title
            continue
        yield f"{module}:{title}"
        block = re.match(r"\s*```python\n(.*?)```", text, re.DOTALL)
        code = block[1] if block else ""
        if code.startswith(f"{title}("):
            yield f"{module}:{title}({_without_types(code.removeprefix(title))})"
            continue
        attributes = text.partition("**Attributes:**")[2]
        for name in re.findall(r"(?m)^(\w+):", code) + re.findall(r"(?m)^- `(\w+)`:", attributes):
            yield f"{module}:{title}.{name}"


def _without_types(signature: str) -> str:
    (function,) = ast.parse(f"def f{' '.join(signature.split())}: ...").body
    for node in ast.walk(function.args):
        if isinstance(node, ast.arg):
            node.annotation = None
    return ast.unparse(function.args)


def _commands(page: str) -> Iterator[str]:
    for _, command, text in _sections(page, "##"):
        yield command
        cells = re.findall(r"(?m)^\| `(-[^`]*)`", text) + re.findall(r"(?m)^It takes (.*)", text)
        for option in re.findall(r"(?<![\w-])--?[a-z][\w-]*", " ".join(cells)):
            yield f"{command} {option}"


def _fields(page: str) -> Iterator[str]:
    """Yield the path of each field that is not deprecated, and `path=value` for each of its choices."""
    page = re.sub(r"(?s)<summary>Deprecated fields</summary>.*?</details>", "", page)
    for _, title, text in _sections(page, "#{2,3}"):
        for name, meaning in re.findall(r"(?m)^\| `([^`]+)` \|(.*)", text):
            path = f"{title.replace(' ', '.')}.{name.replace('[]', '').replace('.*', '')}"
            yield path
            if choices := re.search(r"One of ((?:`[^`]+`(?:, )?)+)", meaning):
                for value in re.findall(r"`([^`]+)`", choices[1]):
                    yield f"{path}={value}"


def _values(tree: Path) -> Iterator[str]:
    for chart in ("fedward-hub", "fedward-site"):
        yield from _keys(yaml.safe_load((tree / "charts" / chart / "values.yaml").read_bytes()), chart)


def _keys(value: object, path: str) -> Iterator[str]:
    if isinstance(value, dict):
        for name, child in value.items():
            yield f"{path}.{name}"
            yield from _keys(child, f"{path}.{name}")


def main() -> None:
    version = sys.argv[1] if len(sys.argv) > 1 else list(releases.VERSIONS)[-1]
    names = shown_names(releases.unpacked(releases.VERSIONS[version]))
    text = yaml.safe_dump({"release": version, "names": names}, sort_keys=False, width=1000)
    LIST.write_text(f"# Written by `python -m hack.manual_names`. Do not edit.\n{text}", "utf-8")


if __name__ == "__main__":
    main()
