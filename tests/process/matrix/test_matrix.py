"""Every rule about patients holds on every path that reads a dataset.

A row is a case in `planted`, and a column a function in `paths`. Each cell has the checks that must pass, or a sentence
that says why the rule does not apply.

One more row is about a whole hospital, which is absent from a job. Its columns are the commands, and its checks are in
`absent`.
"""

import functools

import pytest
from tests.process.matrix import absent, paths, planted
from typer.main import get_command

from fedward_cli.main import app
from fedward_protocol.tasks import TASKS

pytestmark = [pytest.mark.process, pytest.mark.torch]

ROWS = {
    "opt-out": (planted.OPTED_OUT, None),
    "copy": (planted.COPY, planted.COPIED),
    "near-duplicate": (planted.NEAR_DUPLICATE, planted.RESEMBLED),
    "listed test case": (planted.LISTED, None),
    "second visit": (planted.SECOND_VISIT, planted.FIRST_VISIT),
    "no geometry": (planted.WITHOUT_GEOMETRY, None),
    "missing mask": (planted.WITHOUT_MASK, None),
}
"""The planted case of each rule, and the original that it belongs to."""


def unused(outcome, case, _):
    assert outcome.places_of(case) == {None}


def used(outcome, case, _):
    assert None not in outcome.places_of(case)


def only_tested(outcome, case, _):
    assert outcome.places_of(case) == {"test"}


def used_once(outcome, case, original):
    assert {len(draw.keys() & {case, original}) for draw in outcome.draws} == {1}


def with_original(outcome, case, original):
    assert {draw[case] == draw[original] for draw in outcome.draws} == {True}


def warns_of_geometry(outcome, *_):
    assert "geometry" in outcome.warnings


def noted(code):
    def check(outcome, case, _):
        assert code in outcome.notes.get(case, "")
        assert code not in outcome.notes.get(planted.SOUND[0], "")

    return check


def counted(what):
    def check(outcome, *_):
        assert outcome.counts[what] == 1

    return check


CHECK = {
    "opt-out": [counted("opted out")],
    "copy": [noted("CasesRepeated")],
    "near-duplicate": [noted("NearCopies")],
    "listed test case": [counted("not in the statistics")],
    "second visit": [counted("further visits")],
    "no geometry": [noted("GeometryMissing")],
    "missing mask": [noted("LabelMissing")],
}
PLACEMENT = {
    "opt-out": [unused],
    "copy": [used_once],
    "near-duplicate": [with_original],
    "listed test case": [only_tested],
    "second visit": [with_original],
    "no geometry": [used],
    "missing mask": [unused],
}
TRAINING = PLACEMENT | {
    "no geometry": [used, noted("GeometryMissing")],
    "missing mask": [unused, noted("LabelMissing")],
}
OWN_LIST = PLACEMENT | {
    # The job's own list has both copies, so they share a split.
    "copy": [with_original, noted("NearCopies")],
    "near-duplicate": [with_original, noted("NearCopies")],
    "missing mask": "The job's own code finds the labels.",
}
PREDICTION = {
    "opt-out": "A prediction reads the scans that the user names, and nothing of them is learnt or sent.",
    "copy": [used],
    "near-duplicate": [used],
    "listed test case": [used],
    "second visit": [used],
    "no geometry": [used, noted("no geometry")],
    "missing mask": [used],
}
MATRIX = {
    "data_check": CHECK,
    "lesion_check": CHECK | {"missing mask": [noted("LesionAbsent")]},
    "data_split": PLACEMENT,
    "segmentation": TRAINING,
    "classification": TRAINING | {"missing mask": [used]},
    "lesions": TRAINING | {"missing mask": [unused, noted("LesionAbsent")]},
    "program": PLACEMENT,
    "program_without_labels": PLACEMENT | {"missing mask": [used]},
    "program_with_own_list": OWN_LIST,
    # A bundle has no test of its own, and folds divide only the other patients.
    "bundle": OWN_LIST | {"listed test case": [unused]},
    "fold": TRAINING | {"listed test case": [unused]},
    # A pool lists only usable cases, and the check of its sites names the others.
    "pool": TRAINING | {"missing mask": [unused]},
    "continuation": TRAINING,
    "evaluation": PLACEMENT
    | {
        "near-duplicate": [unused, noted("not scored")],
        "second visit": [unused, noted("not scored")],
        "no geometry": [only_tested, noted("no geometry")],
    },
    "prediction": PREDICTION,
    "prediction_with_masks": PREDICTION
    | {
        # A classifier records no spacing, so its training scans may have had no geometry either.
        "no geometry": [used, warns_of_geometry],
        "missing mask": [unused, noted("no mask")],
    },
}

JOBS = ["segmentation", "classification", "lesions", "bundle", "continuation"]
JOBS += ["program", "program_without_labels", "program_with_own_list"]
COMMANDS = {
    "data check": ["data_check", "lesion_check"],
    "data split": ["data_split"],
    "plan": JOBS,
    "run": JOBS,
    "compare": ["pool", "fold"],
    "evaluate": ["evaluation"],
    "predict": ["prediction", "prediction_with_masks"],
}
WITHOUT_COLUMN = {
    "They write a new dataset.": {"data import", "phantom"},
    "They read the records of a job.": {"watch", "report", "track", "models", "audit"},
    "They decide on a job by its plan.": {"review", "approve", "decline"},
    "They administer a cluster.": {"invite", "revoke", "authority", "doctor", "dump"},
    "They show files of the installation.": {"manual", "examples"},
}

ABSENT_HOSPITAL = {
    "run": [
        absent.warns_once_everywhere,
        absent.keeps_every_validation_of_the_model,
        absent.counts_the_models_cases_in_the_summary,
        absent.names_it_in_a_later_card,
    ],
    "report": [
        absent.counts_the_models_cases_in_the_report,
        absent.says_whom_the_model_has_seen,
        absent.describes_a_run_of_an_earlier_release,
    ],
    "evaluate": [absent.takes_the_hospital_as_external_only_if_it_never_trained, absent.recognises_its_patients_later],
    "watch": [absent.does_not_blame_the_labels],
    "models": [absent.warns_the_hospital],
}
UNAFFECTED_BY_ABSENCE = {
    "They show the findings and records that a run has stored.": {"compare", "track"},
    "It takes the profile of the training scans from the model's file.": {"predict"},
    "It reads what has left a hospital, whichever model is final.": {"audit"},
    "They precede the training.": {
        *("data check", "data split", "data import", "phantom"),
        *("plan", "review", "approve", "decline"),
    },
    "They describe no model.": WITHOUT_COLUMN["They administer a cluster."],
    "They read no run.": WITHOUT_COLUMN["They show files of the installation."],
}


def cells():
    for path, column in MATRIX.items():
        for rule, cell in column.items():
            if not isinstance(cell, str):
                yield path, rule


@pytest.fixture(scope="module")
def outcome_of(tmp_path_factory, segmentation_server):
    import monai  # noqa: F401 - a built-in task would import only a part, and the bundle needs all

    root = planted.write_dataset(tmp_path_factory.mktemp("planted"))
    return functools.cache(lambda path: getattr(paths, path)(root, tmp_path_factory.mktemp(path)))


@pytest.mark.parametrize(("path", "rule"), list(cells()))
def test_a_rule_holds_on_a_path(outcome_of, path, rule):
    for check in MATRIX[path][rule]:
        check(outcome_of(path), *ROWS[rule])


@pytest.fixture(scope="module", params=absent.ABSENCES)
def job_with_absence(request, tmp_path_factory):
    return absent.finished_job(tmp_path_factory.mktemp("absent"), absent.ABSENCES[request.param])


@pytest.mark.parametrize("check", [check for cell in ABSENT_HOSPITAL.values() for check in cell])
def test_a_command_allows_for_an_absent_hospital(job_with_absence, tmp_path, check):
    check(job_with_absence, tmp_path)


def test_every_command_meets_an_absent_hospital_or_has_a_reason():
    assert set(COMMANDS).union(*WITHOUT_COLUMN.values()) == set(ABSENT_HOSPITAL).union(*UNAFFECTED_BY_ABSENCE.values())


@pytest.mark.parametrize("path", MATRIX)
def test_a_column_has_a_cell_for_every_rule(path):
    assert {rule for rule, cell in MATRIX[path].items() if cell} == set(ROWS)


@pytest.mark.parametrize("rule", ["near-duplicate", "second visit"])
def test_the_seeds_would_divide_these_cases_if_they_were_unrelated(tmp_path, rule):
    case, original = ROWS[rule]
    assert any(draw[case] != draw[original] for draw in paths.draws_by_name(tmp_path))


def test_every_task_has_a_column():
    assert set(TASKS) <= set(MATRIX)


def test_every_command_has_a_column_or_a_reason():
    commands = dict(get_command(app).commands)
    of_data = {f"data {name}" for name in commands.pop("data").commands}
    assert set(commands) | of_data == set(COMMANDS).union(*WITHOUT_COLUMN.values())


def test_the_columns_are_those_of_the_commands():
    assert set().union(*COMMANDS.values()) == set(MATRIX)
