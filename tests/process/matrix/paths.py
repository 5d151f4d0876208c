"""The paths by which Fedward reads a dataset. Each takes the planted dataset and an empty folder. None trains."""

import csv
import functools
import json
import re
from collections import defaultdict
from pathlib import Path

import pytest
from tests.process.in_process import fedward
from tests.process.matrix import planted
from tests.process.matrix.planted import Outcome
from tests.unit.cli.recorded_runs import recorded_run, scan_of, tumour_plan, write_scans
from tests.unit.cli.trained_models import deliver
from tests.unit.imaging.classification.factories import DIAGNOSIS, classifier_plan
from tests.unit.node.trainer.own_programs import bundle_lists, federation_at, job_at
from tests.unit.node.trainer.program_agent import create_model
from typer.testing import CliRunner

from fedward_cli import api
from fedward_cli.data.pooling import members_of, write_pool
from fedward_cli.data.split import split_dataset
from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of, key_file
from fedward_cli.jobs.site_data import near_copies_of_program, survey_sites
from fedward_cli.local.request import Request
from fedward_cli.main import app
from fedward_imaging.datasets import Selection
from fedward_protocol.datasets.enrolment import EarlierCases
from fedward_protocol.splits import USED_SPLITS

SEEDS = (5, 2)
"""With these seeds, a draw by name alone would divide the near-duplicates and the two visits."""


def data_check(root, _, *options):
    (report,) = json.loads(CliRunner().invoke(app, ["data", "check", str(root), "--json", *options]).stdout)["datasets"]
    notes = _by_case((each["code"], each["cases"]) for each in report["problems"] + report["warnings"])
    statistics = report["statistics"]
    counts = {
        "opted out": report["optedOut"],
        "not in the statistics": report["inspection"]["complete"] - statistics["cases"],
        "further visits": statistics["cases"] - statistics["patients"],
    }
    return Outcome([], notes, counts)


def lesion_check(root, out):
    return data_check(root, out, "--target=diagnosis", "--lesion=tumour")


def data_split(root, out):
    draws = []
    for seed in SEEDS:
        parts = split_dataset(root, out / str(seed), sites=2, seed=seed).parts
        draws.append({case: site for site, part in parts.items() for case in part.cases})
    return Outcome(draws)


def segmentation(root, _):
    return Outcome([_segmented(root, _drawn(seed)) for seed in SEEDS], _survey(root))


def classification(root, _, lesion=None):
    from fedward_imaging.classification.cases import load_pictures

    plan = _classifier(lesion)
    draws = []
    for seed in SEEDS:
        data = plan.data.model_copy(update=_drawn(seed))
        split = load_pictures(job_at(root), plan.model_copy(update={"data": data}), 1)
        draws.append({each.case.name: each.split for each in split.listed})
    return Outcome(draws, _survey(root, targets=["diagnosis"], lesion=lesion))


def lesions(root, out):
    return classification(root, out, "tumour")


def program(root, _):
    return _program_cases(root, regions={"tumour": ["tumour"]})


def program_without_labels(root, _):
    return _program_cases(root, regions=None, format="unlabelled")


def _program_cases(root, **data):
    fields = {"code": {"train.py": "task.submit(model, 1)"}, **data}
    splits = [federation_at(root, **fields, **_drawn(seed)).cases() for seed in SEEDS]
    return Outcome([{case.name: part for part in USED_SPLITS for case in getattr(each, part)} for each in splits])


def program_with_own_list(root, _):
    files = sorted(root.glob("images/*"))
    federations = [federation_at(root, code={"train.py": "task.submit(model, 1)"}, **_drawn(seed)) for seed in SEEDS]
    splits = [federation.split(files, [each.stem for each in files]) for federation in federations]
    draws = [{file.stem: part for part in USED_SPLITS for file in getattr(each, part)} for each in splits]
    return Outcome(draws, _copies_in_own_list(root))


def bundle(root, _):
    draws = []
    for held_out in (3, 7):  # the second would divide the two visits
        lists = zip(("training", "validation"), bundle_lists(root, held_out=held_out), strict=True)
        draws.append({Path(file).stem: part for part, files in lists for file in files})
    return Outcome(draws, _copies_in_own_list(root))


def pool(root, out):
    draws = []
    for seed in SEEDS:
        write_pool(out, {"north": root}, Selection.for_job(tumour_plan(_drawn(seed))), USED_SPLITS)
        draws.append(_segmented(out, _drawn(seed)))
    return Outcome(draws, _survey(out))


def fold(root, _):
    folds = [{"fold": {"number": number, "count": 2}, "splitSeed": seed} for seed in SEEDS for number in (1, 2)]
    return Outcome(
        [_segmented(root, each) for each in folds], _survey(root, overrides=[f"data.fold={folds[0]['fold']}"])
    )


def continuation(_, out):
    """The repeated scans arrive after the first job, and the second job has another seed."""
    root = planted.write_dataset(out / "data", has_repeats=False)
    first = recorded_run(out / "first", {"north": root}, data=_drawn(100))
    earlier = {"north": EarlierCases(key_file(first).read_bytes(), cohort_of(first, "north").members)}
    planted.write_dataset(root)
    draws = []
    for seed in SEEDS:
        members = members_of({"north": root}, Selection.for_job(tumour_plan(_drawn(seed))), earlier)
        draws.append({each.case: each.split for each in members})
    return Outcome(draws, _survey(root))


def evaluation(root, out):
    """The model comes from a site that has the resembled scan and the first visit under other names."""
    patients = [planted.ORIGINALS.index(planted.RESEMBLED), planted.ORIGINALS.index(planted.FIRST_VISIT), 50, 51]
    north = write_scans(out / "north", {f"scan{number}": scan_of(number) for number in patients})
    model = recorded_run(out / "model", {"north": north})
    deliver(model.out, model.read_plan(), _segmentation_weights(out.parent))
    run = Folder(out / "evaluation")

    fedward("evaluate", model.out, f"east={root}", "--out", run.out)

    rows = list(csv.DictReader((run.trainer("east") / "cases.csv").read_text("utf-8-sig").splitlines()))
    notes = [(row["scan_notes"], [row["case"]]) for row in rows]
    log = "".join(file.read_text() for file in run.out.rglob("*east*.log"))
    notes += [("not scored", names.split(", ")) for names in re.findall(r"seen their patients or scans: (.+)", log)]
    return Outcome([{row["case"]: row["split"] for row in rows}], _by_case(notes))


def prediction(root, out):
    model = deliver(out / "model", tumour_plan(), _segmentation_weights(out.parent))
    return _predicted(api.predict(model, root / "images", out=out / "results", quiet=True))


def prediction_with_masks(root, out):
    plan = _classifier("tumour")
    run = Folder(out / "model")
    run.make()
    create_model(plan, out).rename(run.model)
    write_classifier_bundle(run, plan, {})
    with pytest.raises(api.PredictionFailedError) as failed:
        api.predict(run.bundle, root / "images", masks=root / "masks", out=out / "results", quiet=True)
    return _predicted(failed.value.predictions)


def draws_by_name(empty_folder):
    """Return the splits that the cases would get without any rule."""
    names = [*planted.ORIGINALS, planted.COPY, planted.NEAR_DUPLICATE, planted.SECOND_VISIT]
    names.remove(planted.LISTED)
    splits = [
        federation_at(empty_folder, **_drawn(seed) | {"test_fraction": None}).split(names, names) for seed in SEEDS
    ]
    return [{name: part for part in USED_SPLITS for name in getattr(each, part)} for each in splits]


@functools.cache
def _segmentation_weights(parent):
    folder = parent / "weights-of-the-matrix"
    folder.mkdir()
    return create_model(tumour_plan(), folder)


def _drawn(seed):
    return {"split_seed": seed, "validation_fraction": 0.5, "test_fraction": 0.2}


def _classifier(lesion):
    return classifier_plan((DIAGNOSIS,), args={"trained_blocks": 1}, patch=[28, 28, 3], lesion=lesion)


def _segmented(root, data):
    from fedward_imaging.segmentation.cases import load_cases

    return {
        each.case.name.removeprefix("north/"): each.split for each in load_cases([root], tumour_plan(data), 1).listed
    }


def _survey(root, **options):
    """Return the warnings that `plan`, `run` and `compare` show before a built-in task starts."""
    findings = survey_sites(Request(None, {"north": root}, **options).job(), print).findings
    return _by_case((each.code, each.cases) for each in findings)


def _copies_in_own_list(root):
    groups = near_copies_of_program(Request(None, {"north": root}).job())
    return {name: "NearCopies" for group in groups for _, name in group}


def _predicted(predictions):
    results = {each.case: "predicted" for each in predictions.scans if not each.failure}
    notes = {each.case: each.failure or " ".join(each.notes) for each in predictions.scans}
    return Outcome([results], notes, warnings=" ".join(predictions.warnings))


def _by_case(notes):
    by_case = defaultdict(str)
    for note, cases in notes:
        for case in cases:
            by_case[Path(case).name.removesuffix(".nii")] += f"{note} "
    return dict(by_case)
