"""The settings that had an effect in a run, for its report and for comparisons."""

from __future__ import annotations

import json

from fedward_cli.folders.run import plan_fields
from fedward_cli.runs import Run
from fedward_cli.tasks import shown_normalization, unused_fields


def settings_of(run: Run) -> dict[str, str]:
    """Return the settings that had an effect in a run, as text by the path of their field in the plan.

    The result is empty if the plan cannot be read, as when the folder was passed on without its sub-folder `run/`.
    """
    plan = run.plan
    if plan is None or plan.scores_masks:  # such a plan has only what its scores need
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
