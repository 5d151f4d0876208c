"""What `fedward models get` prints about a folder."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path

from pydantic import ValidationError

from fedward_autoconfig.classification.targets import show_target
from fedward_cli.folders.site_copy import SITE_MODEL, read_plan
from fedward_cli.folders.stripping import disclosure_warning
from fedward_protocol.findings import Code, Finding
from fedward_protocol.kept_models import CASES, LABELS_PAGE, LOCAL, MODEL, SCORES, Receipt, Scores
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.presence import has_scores_by_presence

_SHOWN_METRICS = 4


def describe(receipt: Receipt, folder: Path) -> Iterator[str]:
    """Yield the model's identity, its scores at this site, and how to use it."""
    plan = read_plan(folder)
    yield f"wrote {folder}: {receipt.job.name}, round {receipt.model.round}, SHA-256 {receipt.model.sha256}"
    if (copied := receipt.files[MODEL].sha256) != receipt.model.sha256:
        yield f"{MODEL} leaves out statistics that show who trained it, so its SHA-256 is {copied}"
    if receipt.sites and receipt.site in receipt.sites.missing:
        yield Finding(
            code=Code.MODEL_NOT_FITTED,
            message=f"the model is not fitted to {receipt.site}, because the round that made it had no update from "
            "this site",
            remedy="check its scores here before you use it",
        ).line()
    yield from list(_scores(folder, plan)) or [f"{receipt.site} has no scores of this model"]
    for target in plan.data.targets or ():
        yield f"{'classifies by' if target.classes else 'predicts'} {show_target(target)}"
    if CASES in receipt.files:
        yield f"{folder / CASES} has the scores of single cases; it names them, so keep it in the hospital"
    if (folder / LABELS_PAGE).exists():
        yield f"{folder / LABELS_PAGE} shows the most doubtful labels; it has scans, so keep it in the hospital too"
    if warning := disclosure_warning(folder / MODEL):
        yield warning.line()
    local = receipt.files.get(LOCAL)
    if receipt.needs_local and local is None:
        return
    if local is not None and local.round > receipt.model.round:
        message = f"the local layers are those of round {local.round}, so this combination was not evaluated"
        yield Finding(code=Code.NOT_EVALUATED, message=message).line()
    if plan.model.is_built_in:
        masks = " --masks MASKS" if plan.data.lesion else ""
        yield f"Next: fedward predict {shlex.quote(str(folder))} SCANS{masks} --out RESULTS"
    else:
        yield f"The job has its own code: load {folder / (SITE_MODEL if local else MODEL)} into its network."


def _scores(folder: Path, plan: Plan) -> Iterator[str]:
    metric = plan.evaluation.metric
    task = plan.model.built_in_task
    is_mixed = task and task.has_regions and has_scores_by_presence(plan.data.region_names)
    titles = {"dice": "mixed Dice (a false positive counts as 0)"} if is_mixed else {}
    try:
        splits = Scores.model_validate_json((folder / SCORES).read_bytes()).root
    except (FileNotFoundError, ValidationError):
        return
    for split, scores in splits.items():
        names = [metric] if metric in scores else sorted(scores)[:_SHOWN_METRICS]
        if AUC in scores and AUC not in names:
            names.insert(0, AUC)
        shown = (f"{titles.get(name, name)} {scores[name].mean:.4g} (n = {scores[name].count})" for name in names)
        yield f"on this site's {split} cases: {', '.join(shown)}"
