"""Write the source of `fedward_operator.api.typed_dicts` from the models that the CRDs come from."""

from collections.abc import Iterator

from fedward_operator.api.crds import KINDS, CustomResource
from fedward_operator.api.schemas import Schema

NESTED = {
    *("AggregatorAddress", "Gpu", "JobReference", "Resources", "RoundsSpec"),
    *("DiskInStatus", "SiteEstimateInStatus", "StartingTerms"),
    *("Approval", "ChoiceInStatus", "Condition", "DataWarningInStatus", "DurationInStatus", "InspectedDataset"),
    *("LabelCheckInStatus", "ModelInStatus", "RepeatedRound", "Requeued", "SiteInJob", "StudyApproval"),
    *("Headline", "SiteOutlook"),
}
"""The models within a spec or status that the operator reads without parsing them. Others stay plain dictionaries."""

_SCALARS = {"string": "str", "integer": "int", "number": "float", "boolean": "bool"}
_HEAD = '''\
# Made by `make crds` from fedward_operator.api.
"""The custom resources as the API server sends them. At run time, these are plain dictionaries.

Parsing each object into its model would slow the operator down, and fail on what another release has stored.
"""

from __future__ import annotations

from typing import Any, TypedDict, final
'''


def source() -> str:
    """Return the module, with a class for each kind, its spec, its status and each model in `NESTED`."""
    classes: dict[str, dict[str, str]] = {}
    for kind in KINDS:
        classes |= _classes(kind)
    if unused := NESTED - classes.keys():
        raise ValueError(f"no resource contains {', '.join(sorted(unused))}; correct NESTED in {__file__}")
    return _HEAD + "".join(_class_source(name, fields) for name, fields in classes.items())


def _classes(kind: CustomResource) -> Iterator[tuple[str, dict[str, str]]]:
    head = {"apiVersion": "str", "kind": "str", "metadata": "dict[str, Any]"}
    yield kind.name, head | {"spec": f"{kind.spec.__name__}Dict", "status": f"{kind.status.__name__}Dict"}
    for model in (kind.spec, kind.status):
        document = model.model_json_schema(by_alias=True)
        definitions = document.get("$defs", {})
        nested = {name: schema for name, schema in definitions.items() if name in NESTED}
        for name, schema in {model.__name__: document, **nested}.items():
            yield name, {field: _annotation(each, definitions) for field, each in schema["properties"].items()}


def _annotation(schema: Schema, definitions: Schema) -> str:
    if "$ref" in schema:
        name = schema["$ref"].removeprefix("#/$defs/")
        return f"{name}Dict" if name in NESTED else _annotation(definitions[name], definitions)
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        # The API server leaves out a field instead of storing null.
        annotations = [_annotation(each, definitions) for each in choices if each.get("type") != "null"]
        return " | ".join(dict.fromkeys(annotations))
    if schema.get("type") == "array":
        return f"list[{_annotation(schema.get('items', {}), definitions)}]"
    if schema.get("type") == "object":
        candidates = (schema.get("additionalProperties"), *schema.get("patternProperties", {}).values())
        values = next((each for each in candidates if isinstance(each, dict)), {})
        return f"dict[str, {_annotation(values, definitions)}]"
    return _SCALARS.get(schema.get("type", ""), "Any")


def _class_source(name: str, fields: dict[str, str]) -> str:
    lines = "".join(f"    {field}: {annotation}\n" for field, annotation in fields.items())
    # Because the class is final, mypy reports the code under `if "misspelt" in status` as unreachable.
    return f"\n\n@final\nclass {name}Dict(TypedDict, total=False):\n{lines}"
