"""`model-card.md`: data, method, privacy, scores and limits of a model, to pass on with it."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder, plan_fields
from fedward_cli.records import MODEL_CARD, Result, RoundRecord, read_baselines
from fedward_cli.report import data, guarantees
from fedward_cli.report.findings import findings_of
from fedward_cli.report.missing_channels import missing_channels
from fedward_cli.report.paired.tables import baseline_tables
from fedward_cli.report.prediction_checks import prediction_checks
from fedward_cli.report.rendering import render
from fedward_cli.report.scoreboard import SplitScores, limits, unit_notes
from fedward_cli.report.site_classes import site_classes
from fedward_cli.report.study import study_section
from fedward_cli.report.subgroups import subgroup_sections
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.tasks import shown_normalization, unused_fields
from fedward_imaging.segmentation.postprocessing import regions_chosen_in
from fedward_protocol.files import write_file
from fedward_protocol.pretrained import PRETRAINED

_METHOD = (
    "model.initial",
    "model.local",
    "model.trainable",
    "transport.encoding",
    "model.script.entry",
    "aggregation.",
    "evaluation.",
    "privacy.",
    "seed",
    "data.splitSeed",
)
_BUILT_IN_METHOD = ("model.network.", "training.", "data.validationFraction", "data.testFraction")
"""The settings that the card lists only for built-in tasks, because other programs may ignore them."""


def write_model_card(out: Path, result: Result, records: Sequence[RoundRecord], board: list[SplitScores]) -> None:
    """Write `model-card.md` into the run's folder `out`. It contains neither pictures nor paths."""
    settings = read_settings(out)
    wanted = _METHOD + _BUILT_IN_METHOD if result.is_built_in else _METHOD
    filters = data.filters(records)
    baselines = read_baselines(out)
    privacy = [
        [
            site.name,
            ", ".join(filters.get(site.name, ())) or "none",
            f"{site.spent_epsilon:.3g}" if site.spent_epsilon else UNKNOWN,
            guarantees.guarantee(site, result),
        ]
        for site in result.sites
    ]
    text = render(
        "model-card.md.jinja",
        result=result,
        board=board,
        compared=baseline_tables(baselines.shown, result) if baselines else [],
        subgroups=list(subgroup_sections(result)),
        missing_channels=list(missing_channels(result, board, records)),
        prediction_checks=list(prediction_checks(out, result, board)),
        study=study_section(result, board, settings),
        method=Table(["setting", "value"], [each for each in settings.items() if each[0].startswith(wanted)]),
        notes=list(_method_notes(out)),
        privacy=Table(["site", "filters", "ε of filters, all jobs", "guarantee in this job"], privacy),
        findings=findings_of(result, out),
        classes=site_classes(out, board),
        limits=[*limits(board, result), *unit_notes(board, result)],
    )
    write_file(out / MODEL_CARD, text)


def _method_notes(out: Path) -> Iterator[str]:
    """Yield where the model's first weights came from, and which post-processing it applies."""
    folder = Folder(out)
    try:
        plan = folder.read_plan()
    except (OSError, InputError):
        return
    if plan.model.network and plan.model.network.pretrained:
        yield f"The encoder was pretrained: {PRETRAINED[plan.model.network.pretrained].credit()}."
    if not (plan.training.largest_component and folder.model.exists()):
        return
    if chosen := regions_chosen_in(folder.model, plan):
        yield (
            f"The model keeps only the largest connected component of {', '.join(chosen)}, which improved the "
            "validation Dice. It cannot find a second, separate piece."
        )
    else:
        yield "The model keeps all connected components."


def read_settings(out: Path) -> dict[str, str]:
    """Return the settings that had an effect in the run in `out`, as text by the path of their field in the plan.

    The result is empty if the plan cannot be read, as when the folder was passed on without its sub-folder `run/`.
    """
    try:
        plan = Folder(out).read_plan()
    except (OSError, InputError):
        return {}
    unused = tuple(f"{path}." for path in unused_fields(plan))
    fields = {name: value for name, value in plan_fields(plan).items() if not f"{name}.".startswith(unused)}
    if plan.model.is_built_in and "training.normalization" in fields:
        fields["training.normalization"] = shown_normalization(plan)
    return {
        name: value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
        for name, value in fields.items()
        if value not in (None, "", [], {})
    }
