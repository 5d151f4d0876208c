"""What `fedward plan` shows in a terminal: the settings that matter, each with its value and reason."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any

from fedward_autoconfig.spec.draft import loss_in
from fedward_cli.errors import printable
from fedward_cli.jobs.lost_parts import lost_parts
from fedward_cli.records import Choice
from fedward_protocol.findings import Code, Finding
from fedward_protocol.pretrained import PRETRAINED
from fedward_protocol.text import listed, per_axis

_Row = tuple[str, str, str]

_LABELS = {
    "data.validationFraction": "validation",
    "data.testFraction": "test",
    "data.fold": "test",
    "data.fitSplit": "fitted split",
    "data.smallTest": "small test",
    "data.classLevel": "class level",
    "data.decisionWeights": "class weights",
    "data.positiveShares": "threshold",
    "model.script.entry": "program",
    "model.network.name": "network",
    "model.network.args.trained_blocks": "tuned blocks",
    "model.local": "kept at sites",
    "training.resize": "resize",
    "training.pictureSize": "image size",
    "training.spacing": "spacing",
    "training.patch": "patch",
    "training.batchSize": "batch size",
    "training.optimizer.name": "optimiser",
    "training.optimizer.lr": "learning rate",
    "training.penalties": "penalties",
    "training.proximal": "FedProx",
    "training.localEpochs": "local epochs",
    "training.localSteps": "local steps",
    "rounds.count": "rounds",
    "aggregation.algorithm": "aggregation",
    "aggregation.serverMomentum": "momentum",
    "aggregation.weightExponent": "site weights",
    "training.differentialPrivacy.targetEpsilon": "target ε",
    "training.differentialPrivacy.noiseMultiplier": "noise",
    "privacy.filters": "filters",
    "transport.encoding": "encoding",
}
"""The fields that matter, in the order of the table. Those that a plan lacks or ignores get no row."""
_TURNED_OFF: dict[str, object] = {
    "data.decisionWeights": {},
    "data.positiveShares": {},
    "training.proximal": 0,
    "training.resize": False,
    "transport.encoding": "fp32",
}
_SIZES = ("training.pictureSize", "training.spacing", "training.patch")
_SHARES = ("data.validationFraction", "data.testFraction")
_GIVEN = "set in the job"
_DEFAULT = "the default"
_WIDEST_VALUE = 18
_NARROWEST_SCREEN = 60
_GAP = "  "


def plan_screen(document: Mapping[str, Any], given: Mapping[str, Any], width: int) -> Iterator[str]:
    """Yield the lines that summarise a plan.

    Args:
        document: What `fedward plan` prints as YAML.
        given: The fields of the job's spec that the user has set.
        width: The terminal's columns.
    """
    width = max(width, _NARROWEST_SCREEN)
    plan = document["plan"]
    choices = [Choice(**each) for each in document.get("choices", ())]
    yield from _wrapped(_heading(plan), width)
    yield ""
    yield from _table([("SETTING", "VALUE", "REASON"), *_rows(plan, choices, given)], width)
    yield ""
    if outlook := document.get("outlook"):
        yield from _table_of_sites(outlook, width)
        for remark in ("missing", "caveat"):
            for text in sorted({row[remark] for row in outlook if remark in row}):
                yield from _wrapped(text, width)
        yield ""
    notes = (f"note: {each}" for each in lost_parts(choices))
    for line in (*notes, *_licence(plan), *_masking(document), *_estimates(document)):
        yield from _wrapped(line, width)
    guarantees = ", and the privacy guarantees" if "guarantees" in document else ""
    yield from _wrapped(f"Add --yaml for all fields and reasons{guarantees}.", width)


def _heading(plan: Mapping[str, Any]) -> str:
    external = _read(plan, "evaluation.externalSites") or ()
    heading = str(plan["job"]["name"])
    if training := [site for site in plan["sites"] if site not in external]:
        heading += f" at {listed(training, 3)}"
    if external:
        heading += f", tested at {listed(external, 3)}"
    data = plan["data"]
    predicted = [each["name"] for each in data.get("targets", ())] or data.get("regions")
    if predicted and not _is_program(plan):
        heading += f": {listed(predicted)} from {listed(data['modalities'])}"
    return heading


def _rows(plan: Mapping[str, Any], choices: Sequence[Choice], given: Mapping[str, Any]) -> Iterator[_Row]:
    previous = ""
    for field, label in _LABELS.items():
        value = _read(plan, field)
        if value in (None, [], _TURNED_OFF.get(field)):
            continue
        reason = _reason(field, choices, given)
        if reason == _DEFAULT and _is_program(plan) and field.startswith(("data.", "training.", "model.network.")):
            continue  # the program need not read it
        if reason == _DEFAULT and field == "aggregation.algorithm" and _read(plan, "training.penalties"):
            continue  # a linear head averages gradients, and no models
        if field == "data.validationFraction":
            if set(plan["sites"]) <= set(_read(plan, "evaluation.externalSites") or ()):
                continue  # all cases are tested
            reason += "; a site's own split takes precedence"
        is_repeated = reason == previous and reason not in (_GIVEN, _DEFAULT)
        yield label, _value(field, value, plan), "as above" if is_repeated else reason
        previous = reason


def _is_program(plan: Mapping[str, Any]) -> bool:
    return "script" in plan["model"] or "bundle" in plan["model"]


def _reason(field: str, choices: Sequence[Choice], given: Mapping[str, Any]) -> str:
    """Return why a field has its value. A rule may have chosen it together with the rest of its section."""
    if _read(given, field) is not None:
        return _GIVEN
    covering = [each for each in reversed(choices) if f"{field}.".startswith(f"{each.field}.")]
    if not covering:
        return _DEFAULT
    reason = max(covering, key=lambda each: len(each.field)).reason
    return reason.removesuffix(loss_in(reason)).removesuffix("; ") or "see the note below"


def _value(field: str, value: Any, plan: Mapping[str, Any]) -> str:
    if field == "model.network.name":
        start = "pretrained" if _read(plan, "model.network.pretrained") else "from scratch"
        return f"{value}, {'from model.initial' if _read(plan, 'model.initial') else start}"
    if field == "aggregation.weightExponent":
        return f"size ^ {value:g}"
    if field == "rounds.count" and _read(plan, "rounds.patience"):
        return f"up to {value}"
    if field in _SHARES:
        return f"{100 * value:.3g} % of patients"
    if field == "data.decisionWeights":
        return f"up to {max((each for own in value.values() for each in own.values()), default=1):g}"
    if field == "data.positiveShares":
        lowest, highest = min(value.values()), max(value.values())
        return f"{lowest:g}" if lowest == highest else f"{lowest:g} to {highest:g}"
    if field == "data.fold":
        return f"fold {value['number']} of {value['count']}"
    if field in _SIZES:
        return per_axis(round(each, 3) or each for each in value)
    return _text(value)


def _text(value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(map(_text, value))
    if isinstance(value, dict):
        return str(value["name"])
    if isinstance(value, float):
        return f"{value:g}"
    return value if isinstance(value, str) else json.dumps(value)


def _licence(plan: Mapping[str, Any]) -> Iterator[str]:
    weights = PRETRAINED.get(_read(plan, "model.network.pretrained"))
    if weights and weights.caveat:
        yield f"note: the pretrained weights are under {weights.licence}, but {weights.caveat}"


def _masking(document: Mapping[str, Any]) -> Iterator[str]:
    if state := document.get("secureAggregation"):
        yield f"secure aggregation: {state}"


def _estimates(document: Mapping[str, Any]) -> Iterator[str]:
    if duration := document.get("estimatedDuration"):
        yield f"estimated duration: {duration}"
    sites = document.get("estimatedSites", ())
    if megabytes := max((site.get("trafficMegabytes", 0) for site in sites), default=0):
        yield f"estimated traffic: up to {megabytes:,} MB per site"
    if gib := max((site.get("diskGibibytes", 0) for site in sites), default=0):
        yield f"estimated disk space: up to {gib:,} Gi per site"
    if traffic := document.get("traffic"):
        each = f"{traffic['uploadPerSiteAndRound']} up, {traffic['downloadPerSiteAndRound']} down"
        in_rounds = f"; {each} per site and round" if document["plan"]["rounds"]["count"] else ""
        yield f"estimated traffic: {traffic['wholeJob']} in total{in_rounds}"
        if warning := traffic.get("warning"):
            yield Finding(code=Code.FROZEN_TENSORS_CHANGED, message=warning).line()


def _table(rows: Sequence[_Row], width: int) -> Iterator[str]:
    labels = max(len(label) for label, _, _ in rows)
    values = max(len(line) for _, value, _ in rows for line in _wrapped(value, _WIDEST_VALUE, indent=""))
    reasons = width - labels - values - 2 * len(_GAP)
    return _columns(rows, (labels, values, reasons))


def _table_of_sites(outlook: Sequence[Mapping[str, str]], width: int) -> Iterator[str]:
    rows = [("SITE", "TRAINS", "VALIDATES", "IS TESTED")]
    rows += [(each["site"], each["training"], each["validation"], each["test"]) for each in outlook]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    while sum(widths) + len(_GAP) * (len(widths) - 1) > width:
        widths[widths.index(max(widths))] -= 1
    return _columns(rows, widths)


def _columns(rows: Sequence[Sequence[str]], widths: Sequence[int]) -> Iterator[str]:
    for row in rows:
        cells = [_wrapped(text, width, indent="") for text, width in zip(row, widths, strict=True)]
        for line in zip_longest(*cells, fillvalue=""):
            yield _GAP.join(map(str.ljust, line, widths)).rstrip()


def _wrapped(text: str, width: int, indent: str = _GAP) -> list[str]:
    return textwrap.wrap(printable(text), width, subsequent_indent=indent, break_on_hyphens=False)


def _read(document: Mapping[str, Any], field: str) -> Any:
    value: Any = document
    for key in field.split("."):
        value = (value or {}).get(key)
    return value
