"""Has this model seen this patient? The answer covers ancestors, pools, validation and near-duplicates."""

import json
import shutil

import pytest
from tests.unit.cli.models.stored_models import keep
from tests.unit.cli.recorded_runs import recorded_run, scan_of, tumour_plan, write_scans

from fedward_cli.data.pooling import write_pool
from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_cli.folders.model_history import sites_that_trained
from fedward_cli.folders.run_cohorts import cohort_of, key_file, members_by_name
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.site_data import survey_sites
from fedward_cli.local.evaluation import evaluation_job
from fedward_cli.local.held_out_sets import is_held_out_set, with_held_out_sets
from fedward_cli.local.overlap import Gap, overlap_with_ancestors, overlap_within_run
from fedward_cli.local.overlap_warnings import scored_after_training
from fedward_cli.local.seen_cases import leave_out_seen_cases
from fedward_cli.records import Result
from fedward_imaging.datasets import Selection
from fedward_protocol.datasets.enrolment import CohortFolder

pytestmark = pytest.mark.extended

SPLIT = {"training": ["ann", "bob", "cyd"], "validation": ["dan", "eve"], "test": ["fay"]}
NAMES = [name for names in SPLIT.values() for name in names]
HAS_TEST = {"testFraction": 0.2}
FINISHED = {"state": "Completed", "name": "first", "startedAt": "2026-03-01T11:00:00Z", "roundsPlanned": 4}
EXACT = {"gus": ("training", False), "ida": ("validation", False)}
NEAR = {"hal": ("training", True), "joe": ("validation", True)}


@pytest.fixture
def north(tmp_path):
    return write_scans(tmp_path / "north", {name: scan_of(number) for number, name in enumerate(NAMES)}, SPLIT)


@pytest.fixture
def east(tmp_path):
    """Besides the seen patients, it has north's test patient, and a stranger with a training patient's name."""
    exact = {"gus": scan_of(0), "ida": scan_of(3), "kim": scan_of(5), "cyd": scan_of(20)}
    near = {"hal": scan_of(1, is_brighter=True), "joe": scan_of(4, is_brighter=True)}
    return write_scans(tmp_path / "east", exact | near)


@pytest.fixture
def trained(tmp_path, north):
    return recorded_run(tmp_path / "first", {"north": north}, data=HAS_TEST)


@pytest.fixture
def pooled(tmp_path, north):
    write_pool(tmp_path / "pool", {"north": north}, Selection.for_job(tumour_plan(HAS_TEST)), list(SPLIT))
    return recorded_run(tmp_path / "pooled", {"pooled": tmp_path / "pool"}, data=HAS_TEST)


@pytest.fixture
def continued(tmp_path, trained):
    """A second job, in which the same site has another folder."""
    later = write_scans(tmp_path / "later", {name: scan_of(30 + number) for number, name in enumerate(NAMES)})
    return recorded_run(tmp_path / "second", {"north": later}, trained)


def evaluate(model, east):
    run = recorded_run(east.parent / "evaluation", {"east": east}, model, external=["east"])
    overlap = overlap_with_ancestors(run, run.read_plan())
    members = members_by_name(run, [("east", file.stem) for file in east.glob("images/*")])
    names = {member: name for (_, name), member in members.items()}
    return {names[each.member]: (each.use, each.is_near_duplicate) for each in overlap.seen}, overlap.gaps


@pytest.mark.parametrize("model", ["trained", "pooled", "continued"])
def test_an_evaluation_finds_exactly_the_patients_whom_the_model_has_seen(request, model, east):
    assert evaluate(request.getfixturevalue(model), east) == (EXACT | NEAR, set())


@pytest.mark.parametrize("model", ["trained", "pooled", "continued"])
def test_a_folder_that_trained_the_model_is_refused_under_any_name_unless_its_patients_are_recorded(
    request, model, north
):
    run = request.getfixturevalue(model)
    run.model.touch()
    assert evaluation_job(run.out, [f"west={north}"]).job.spec.evaluation.external_sites == ("west",)

    for site in data_folders_of(run):
        shutil.rmtree(run.trainer(site))
    with pytest.raises(InputError, match="so that site is not external"):
        evaluation_job(run.out, [f"west={north}"])


def record_absence(run, **of_site):
    """Write the result of a run whose final model has no update of north."""
    model = {"round": 3, "digest": "0" * 64, "sites": {"trained": ["south"], "missing": {"north": 0}}}
    sites = [{"name": "north", **of_site}, {"name": "south", "rounds": 4}]
    (run.out / "result.json").write_text(json.dumps(FINISHED | {"roundsDone": 4, "model": model, "sites": sites}))
    run.model.touch()


@pytest.mark.parametrize(
    ("of_site", "seen"),
    [
        ({}, set()),
        ({"rounds": 1}, {"ida", "joe"}),
        ({"metrics": {"dice": {"sum": 1, "count": 2}}}, {"ida", "joe"}),
    ],
    ids=["absent throughout", "came after the final model", "only validated"],
)
def test_a_model_has_not_seen_the_training_patients_of_a_site_that_did_not_train_it(
    trained, north, east, of_site, seen
):
    record_absence(trained, **of_site)

    assert evaluation_job(trained.out, [f"north={north}"]).job.spec.evaluation.external_sites == ("north",)
    assert evaluate(trained, east)[0].keys() == seen


def test_a_site_that_never_trained_is_external_to_the_report_of_a_cluster(trained, north):
    record_absence(trained)
    trained.attempt.unlink()

    assert evaluation_job(trained.out, [f"north={north}"]).job.spec.evaluation.external_sites == ("north",)


@pytest.mark.parametrize(("last_round", "sites"), [(0, {"south"}), (2, {"north", "south"})])
def test_the_copy_of_a_hospital_knows_which_sites_never_trained(tmp_path, last_round, sites):
    copy = keep(tmp_path, tumour_plan(sites=["north", "south"]))
    receipt = json.loads((copy / "receipt.json").read_text())
    receipt["sites"] = {"trained": ["south"], "missing": {"north": last_round}}
    (copy / "receipt.json").write_text(json.dumps(receipt))

    assert sites_that_trained(copy / "model.safetensors").keys() == sites


def test_without_the_training_data_only_identical_scans_are_found(trained, north, east):
    shutil.rmtree(north)
    assert evaluate(trained, east) == (EXACT, {Gap.SCANS_GONE})


@pytest.mark.parametrize("change", ["opted out", "erased", "replaced"])
def test_a_scan_that_is_no_longer_available_is_not_compared(trained, north, east, change):
    if change == "opted out":
        (north / "opt-out.txt").write_text("bob")
    elif change == "replaced":
        write_scans(north, {"bob": scan_of(20)})
    else:
        (bob,) = members_by_name(trained, [("north", "bob")]).values()
        rest = cohort_of(trained, "north").without_fingerprints({bob.patient})
        CohortFolder.of_trainer(trained.trainer("north")).fixed.write_bytes(rest.to_json())
    assert evaluate(trained, east) == (EXACT | {"joe": NEAR["joe"]}, {Gap.SCANS_GONE})


def test_a_deleted_ancestor_makes_the_answer_unknown(trained, continued, east):
    shutil.rmtree(trained.out)
    assert evaluate(continued, east) == ({}, {Gap.FOREIGN_WEIGHTS})


def test_a_lost_key_makes_the_answer_unknown(trained, east):
    key_file(trained).unlink()
    assert evaluate(trained, east) == ({}, {Gap.NO_COHORT})


def test_a_continuation_may_validate_and_test_on_the_same_patients_again(tmp_path, trained, north):
    run = recorded_run(tmp_path / "second", {"north": north}, trained, data=HAS_TEST)
    assert list(scored_after_training(run, run.read_plan())) == []


@pytest.mark.parametrize(("min_cases", "patients"), [(4, "4 of the 6 test patients"), (5, "some test patients")])
def test_a_warning_counts_no_group_below_min_cases(tmp_path, trained, east, min_cases, patients):
    run = recorded_run(tmp_path / "evaluation", {"east": east}, trained, external=["east"])
    job = load_job(None, folders={"east": east})
    policy = job.policies["east"]
    privacy = policy.spec.privacy.model_copy(update={"min_cases": min_cases})
    job.policies["east"] = policy.model_copy(update={"spec": policy.spec.model_copy(update={"privacy": privacy})})
    (warning,) = scored_after_training(run, run.read_plan(), job)
    assert patients in warning.detail


def scored_at_east(tmp_path, sites, parent=None):
    """Return the cases that an external site scores once the seen ones are left out, and whether it is external."""
    job = load_job(None, folders=sites)

    def leave_out(run, plan):
        leave_out_seen_cases(run, job, plan, survey_sites(job, print).near_copies, print)

    run = recorded_run(tmp_path / "run", sites, parent, external=["east"], data=HAS_TEST, before_cohorts=leave_out)
    members = members_by_name(run, [("east", file.stem) for file in sites["east"].glob("images/*")])
    result = Result.model_validate(FINISHED | {"sites": [{"name": "east", "isExternal": True}]})
    (site,) = with_held_out_sets(result, run, run.read_plan(), overlap_with_ancestors(run, run.read_plan())).sites
    return {name for (_, name), member in members.items() if member.split == "test"}, not site.is_held_out_set


@pytest.mark.parametrize("model", ["trained", "pooled", "continued"])
def test_an_evaluation_scores_only_unseen_patients_and_a_copy_of_the_training_site_is_not_external(
    request, tmp_path, caplog, model, east
):
    assert scored_at_east(tmp_path, {"east": east}, request.getfixturevalue(model)) == ({"kim", "cyd"}, False)
    assert "gus, hal, ida, joe" in caplog.text


def test_an_external_site_does_not_score_what_another_site_of_its_run_trains_on(tmp_path, north, east):
    assert scored_at_east(tmp_path, {"north": north, "east": east}) == ({"kim", "cyd"}, False)


def test_a_hospital_that_shares_one_patient_stays_external(tmp_path, trained):
    strangers = {name: scan_of(20 + number) for number, name in enumerate(["gus", "ida", "kim"])}
    east = write_scans(tmp_path / "east", strangers | {"hal": scan_of(1, is_brighter=True)})
    assert scored_at_east(tmp_path, {"east": east}, trained) == (set(strangers), True)


def test_the_suspected_visits_of_a_seen_patient_are_not_scored(tmp_path, trained):
    scans = {"P1_1": scan_of(0), "P1_2": scan_of(20), "P2_1": scan_of(21), "P2_2": scan_of(22)}
    assert scored_at_east(tmp_path, {"east": write_scans(tmp_path / "east", scans)}, trained)[0] == {"P2_1", "P2_2"}


def test_an_evaluation_without_an_unseen_case_stops(tmp_path, trained):
    east = write_scans(tmp_path / "east", {"gus": scan_of(0), "hal": scan_of(1, is_brighter=True)})
    with pytest.raises(InputError, match="has seen every case"):
        scored_at_east(tmp_path, {"east": east}, trained)


def test_a_tiny_scan_is_recognised_at_another_site(tmp_path):
    scans = {name: scan_of(number, side=28) for number, name in enumerate(NAMES)}
    north = write_scans(tmp_path / "north", scans, SPLIT)
    east = write_scans(tmp_path / "east", {"gus": scans["ann"], "hal": scan_of(20, side=28)})
    run = recorded_run(tmp_path / "run", {"north": north, "east": east}, external=["east"])
    (seen,) = overlap_within_run(run, run.read_plan(), [], lists_own_cases=False).seen
    assert (seen.site, seen.use) == ("east", "training")


@pytest.mark.parametrize(("options", "are_hospitals"), [({"sites": 2}, False), ({"by": "centre"}, True)])
def test_only_another_hospital_is_external(tmp_path, north, east, options, are_hospitals):
    rows = [f"{name},{('bern', 'oslo')[number % 2]}" for number, name in enumerate(NAMES)]
    (north / "labels.csv").write_text("\n".join(["case,centre", *rows]))
    parts = split_dataset(north, tmp_path / "sites", test=0.2, **options).parts
    first, second, test = (part.folder for part in parts.values())
    assert is_held_out_set(test, {first})
    assert is_held_out_set(second, {first}) != are_hospitals
    assert not is_held_out_set(east, {first})
    assert not is_held_out_set(test, {east})


def rescored(tmp_path, north, model):
    return scored_at_east(tmp_path, {"east": north}, model)[0]


def export_again(folder, old, new, scan):
    for kind in ("images", "masks"):
        (folder / kind / f"{old}.nii").unlink()
    write_scans(folder, {new: scan})


@pytest.mark.parametrize("model", ["trained", "pooled", "continued"])
def test_a_training_folder_is_scored_on_its_held_out_and_new_patients(request, tmp_path, north, model):
    run = request.getfixturevalue(model)
    (north / "split.json").unlink()
    write_scans(north, {"new": scan_of(20)})
    assert rescored(tmp_path, north, run) == {"fay", "new"}


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_training_patient_is_not_scored_under_a_new_name(tmp_path, trained, north, is_changed):
    (north / "split.json").unlink()
    export_again(north, "ann", "one", scan_of(0, is_brighter=is_changed))
    export_again(north, "fay", "two", scan_of(5))
    assert rescored(tmp_path, north, trained) == {"two"}


def test_a_changed_training_scan_is_not_scored_under_the_name_of_a_test_patient(tmp_path, trained, north):
    (north / "split.json").unlink()
    export_again(north, "ann", "fay", scan_of(0, is_brighter=True))
    with pytest.raises(InputError, match="none is left to score"):
        rescored(tmp_path, north, trained)


def test_a_folder_is_not_scored_again_if_a_run_that_it_has_trained_is_gone(tmp_path, trained, north):
    trained.model.touch()
    second = recorded_run(tmp_path / "second", {"north": north}, trained, data=HAS_TEST)
    second.model.touch()
    shutil.rmtree(trained.out)
    with pytest.raises(InputError, match="so that site is not external"):
        evaluation_job(second.out, [f"west={north}"])
