"""Near copies in simulated sites, comparisons, the check's page and a run's warnings."""

import pytest
from tests.unit.imaging.datasets.repeated_scans import brighter, divided, picture_of, strangers, twins, write_pictures

from fedward_cli import api
from fedward_cli.data.check import check_folders
from fedward_cli.data.page import write_page
from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.jobs.automatic import configure_job, sourceless_spec
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.overrides import parse_override
from fedward_cli.local.compare.trainings import Design, run_folder_of
from fedward_cli.local.compare.variants import DEFAULT_VARIANTS, FEDERATED, Variant
from fedward_cli.local.overlap_warnings import record_near_copies
from fedward_cli.local.run import run_local
from fedward_cli.records import read_data_check
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.selection import Selection
from fedward_protocol.datasets.cohort import Cohort, Member, key_id, pseudonym
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.files import write_file
from fedward_protocol.plan import Data

pytestmark = pytest.mark.extended

KEY = b"k" * 32
NOISY_SCORES = "evaluation.noise.epsilon=8"


def job_on(sites, *settings):
    spec = sourceless_spec(targets=[{"name": "diagnosis"}])
    return load_job(None, ["data.testFraction=0.25", *settings], sites, spec=spec)


def configured(job):
    return configure_job(job, lambda _: None, runs_here=False)


def splits_in(job):
    """Return the split that the job's only site draws for each case."""
    (folder,) = job.data_folders().values()
    dataset = open_dataset(folder, Selection.for_job(configured(job).plan()))
    used = dataset.check(scan_reader(dataset.channels, lambda *_: None)).used
    return {each.case.name.removeprefix("north/"): each.split for each in used}


def fix_cohort(run, site, splits):
    members = tuple(Member(pseudonym(KEY, name), pseudonym(KEY, name), part) for name, part in splits.items())
    write_file(key_file(run), KEY)
    write_file(CohortFolder.of_trainer(run.trainer(site)).fixed, Cohort(key_id(KEY), members).to_json())


@pytest.fixture
def two_sites(tmp_path):
    """Return sites at which b0 repeats a0 within north, and b1 and b2 at south repeat north's a1 and a2."""
    north = {f"a{number}": picture_of(number) for number in range(6)} | {"b0": brighter(picture_of(0))}
    south = {f"c{number}": picture_of(10 + number) for number in range(6)}
    south |= {f"b{number}": brighter(picture_of(number)) for number in (1, 2)}
    return {
        "north": write_pictures(tmp_path / "north", north, {"b0": "malignant"}),
        "south": write_pictures(tmp_path / "south", south),
    }


@pytest.mark.parametrize("options", [{"sites": 3}, {"sites": 2, "skew": 1.0}, {"by": "diagnosis"}])
def test_data_split_keeps_near_copies_together_without_declaring_patients(tmp_path, options):
    parts = split_dataset(write_pictures(tmp_path / "all", twins()), tmp_path / "out", test=0.25, **options).parts
    assert divided({case: name for name, part in parts.items() for case in part.cases}) == []
    assert len(parts["test"].cases) == 4
    assert not any(case.patient for case in open_dataset(parts["test"].folder, Selection()).table.cases)


@pytest.mark.parametrize("privacy", [NOISY_SCORES, "training.differentialPrivacy.targetEpsilon=8"])
def test_the_split_of_a_private_job_does_not_depend_on_similarity(tmp_path, privacy):
    with_copies = splits_in(job_on({"north": write_pictures(tmp_path / "twins", twins())}, privacy))
    assert with_copies == splits_in(job_on({"north": write_pictures(tmp_path / "strangers", strangers())}, privacy))


def test_all_trainings_beside_a_private_one_have_its_split(tmp_path):
    job = job_on({"north": write_pictures(tmp_path / "north", twins())})
    variants = [Variant("private", FEDERATED, overrides=(parse_override(NOISY_SCORES, "test"),)), *DEFAULT_VARIANTS]
    design = Design(job, tmp_path / "out", configured(job).plan, variants=variants)
    private, *others = (splits_in(design.job_of(each)) for each in design.trainings(variants, 1))
    assert divided(private)
    assert others == [private] * 3


def test_later_trainings_follow_a_run_that_began_with_divided_near_copies(tmp_path):
    by_name = splits_in(job_on({"north": write_pictures(tmp_path / "strangers", strangers())}))
    job = job_on({"north": write_pictures(tmp_path / "north", twins())})
    run = Folder(run_folder_of(tmp_path / "out", FEDERATED, job.job.spec.seed, None))
    plan = configured(job).plan()
    write_file(run.plan, plan.model_dump_json(by_alias=True))
    fix_cohort(run, "north", by_name)
    design = Design(job, tmp_path / "out", lambda: plan)
    later = [each for each in design.trainings(DEFAULT_VARIANTS, 2) if each.folder != run.out]
    assert [splits_in(design.job_of(each)) for each in later] == [by_name] * 5


@pytest.mark.parametrize(
    ("settings", "of_originals", "expected", "needs_action"),
    [
        ((), "training", "2 test cases and 1 validation case", True),
        ((NOISY_SCORES,), "training", "some scored cases", True),
        ((), "validation", "validated on a near-duplicate of 2 test cases,", True),
        ((), "unused", "no scored case", False),
    ],
)
def test_a_run_counts_scored_near_copies_across_sites(
    tmp_path, two_sites, settings, of_originals, expected, needs_action
):
    job = configured(job_on(two_sites, *settings))
    run = Folder(tmp_path / "run")
    fix_cohort(run, "north", dict.fromkeys(["a0", "a1", "a2"], of_originals) | {"b0": "test", "a3": "training"})
    fix_cohort(run, "south", {"b1": "test", "b2": "validation", "c0": "test"})
    record_near_copies(run, job, job.plan(), job.site_data)
    (warning,) = read_data_check(run.out).warnings
    assert (warning.code, warning.sites, warning.needs_action) == ("NearCopies", ("north", "south"), needs_action)
    assert expected in warning.message


def test_the_check_warns_of_copies_between_sites_and_shows_disagreeing_classes_first(tmp_path, two_sites):
    (two_sites["north"] / "val.txt").write_text("a5")
    (two_sites["south"] / "val.txt").write_text("c5")
    report = check_folders(list(two_sites.values()), Data(dataset="scans"))
    findings = [each for each in report.causes() if each.code == "NearCopies"]
    assert [(len(each.cases), each.finding.needs_action) for each in findings] == [(4, True), (2, False)]
    write_page(tmp_path / "check.html", report, 1)
    section = (tmp_path / "check.html").read_text().split('id="near-copies"')[1].split("<h2")[0]
    assert section.count("<img") == 6
    assert section.index("north/b0") < section.index("classes disagree") < section.index("south/")


def test_the_page_shows_held_out_cases_with_a_copy_in_training_first(tmp_path, two_sites):
    (two_sites["north"] / "split.json").write_text('{"val": ["a5"], "test": ["a4"]}')
    (two_sites["south"] / "split.json").write_text('{"val": ["c5"], "test": ["b2"]}')
    report = check_folders(list(two_sites.values()), Data(dataset="scans"))
    write_page(tmp_path / "check.html", report, 1)
    section = (tmp_path / "check.html").read_text().split('id="near-copies"')[1]
    assert section.index("south/b2") < section.index("north/b0") < section.index("south/b1")


@pytest.mark.parametrize("settings", [[], ["training.differentialPrivacy.noiseMultiplier=1"]])
def test_a_program_is_split_by_name_only_if_its_job_is_private(tmp_path, settings):
    program = tmp_path / "train.py"
    program.write_text("import library\nlibrary.train()\n")
    sites = {"north": write_pictures(tmp_path / "north", twins())}
    job = load_job(program, ["data.testFraction=0.25", "data.targets=[{name: diagnosis}]", *settings], sites)
    assert bool(divided(splits_in(job))) == bool(settings)


LISTS_ITS_CASES = """
import numpy as np
import fedward

model = {{"weight": np.zeros(1, np.float32)}}
federation = fedward.connect(model)
files = sorted(federation.data.glob("images/*.png"))
federation.split({arguments})
for task in federation:
    task.load(model)
    model["weight"] += 1
    task.submit(model, 1, {{"accuracy": 0.5}})
"""


@pytest.mark.process
@pytest.mark.parametrize(
    ("arguments", "expected", "needs_action"),
    [
        ("files, [each.stem for each in files]", "no scored case was found to have one", False),
        ("range(len(files)), range(len(files))", "may train on one and score the other", True),
    ],
)
def test_near_and_exact_copies_stay_together_if_a_program_lists_their_files(
    tmp_path, arguments, expected, needs_action
):
    north = write_pictures(tmp_path / "north", twins(4) | {"b1": picture_of(1), "b2": picture_of(2)})
    program = tmp_path / "train.py"
    program.write_text(LISTS_ITS_CASES.format(arguments=arguments))
    job = load_job(program, ["rounds.count=1", "data.validationFraction=0.4"], {"north": north})
    assert run_local(job, tmp_path / "run").state == "Completed"
    (warning,) = read_data_check(tmp_path / "run").warnings
    assert warning.needs_action == needs_action
    assert expected in warning.message


@pytest.mark.parametrize("has_external_site", [False, True])
def test_a_cross_validation_stops_before_it_trains_if_a_fold_would_test_nobody(tmp_path, has_external_site):
    pictures = {f"P{patient}_{visit}": picture_of(2 * patient + visit) for patient in range(4) for visit in (0, 1)}
    sites = {"north": write_pictures(tmp_path / "north", pictures)}
    others = {f"Q{number}": picture_of(20 + number) for number in range(4)}
    external = {"east": write_pictures(tmp_path / "east", others)} if has_external_site else {}
    with pytest.raises(InputError, match="fold 5 of 5 would test nobody"):
        api.compare(
            sites=sites,
            external_sites=external,
            targets=["diagnosis"],
            folds=5,
            only=["federated"],
            out=tmp_path / "out",
        )
    assert not list(tmp_path.rglob("plan.json"))
