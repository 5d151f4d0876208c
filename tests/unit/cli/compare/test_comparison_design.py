"""The jobs of a comparison can be planned although the sites differ, and equal fits are recognised."""

import json
from contextlib import nullcontext
from datetime import UTC, datetime

import pytest
from tests.unit.cli import runs
from tests.unit.cli.compare.factories import EXAMPLE, plan_of, write_site
from tests.unit.imaging.datasets import classified_sites
from tests.unit.imaging.datasets.sites import declare
from tests.unit.imaging.survey import sites

from fedward.calls import Call, record_call
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import changed_job
from fedward_cli.local.cohorts import ensure_key
from fedward_cli.local.compare.trainings import Design, run_folder_of
from fedward_cli.local.compare.variants import ALONE, Variant, choose_variants, parse_variants
from fedward_cli.local.request import Request
from fedward_cli.records import CONFIGURATION, write_record
from fedward_cli.report.paired.linear_heads import notes_on_equal_fits
from fedward_cli.report.paired.scores import Trained
from fedward_cli.runs import Run
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.datasets.cohort import Cohort, CohortRecord, Member, key_id, pseudonym
from fedward_protocol.datasets.pools import case_key, read_pool


def plans_alone(root):
    job = Request(root / "sites", (), test_fraction=0.2).job()
    design = Design(job, root / "out", lambda: plan_of(job))
    return {each.variant.site: plan_of(design.job_of(each)) for each in design.trainings([Variant(ALONE, ALONE)], 1)}


def test_a_site_alone_learns_to_do_without_a_sequence_only_if_the_others_lack_it(tmp_path):
    write_site(tmp_path / "sites/whole", ["t1", "t2", "flair"])
    write_site(tmp_path / "sites/partial", ["t1", "t2"])
    has_dropout = {site: bool(plan.training.channel_dropout) for site, plan in plans_alone(tmp_path).items()}
    assert has_dropout == {"whole": True, "partial": False}


def test_a_site_trains_alone_although_the_others_have_no_test_patient(tmp_path):
    write_site(tmp_path / "sites/large", ["t1"])
    write_site(tmp_path / "sites/tiny", ["t1"], patients=2)
    assert {site: len(plan.sites) for site, plan in plans_alone(tmp_path).items()} == {"large": 1, "tiny": 2}


def test_a_site_of_healthy_patients_does_not_train_alone(tmp_path):
    sites.site(tmp_path / "sites/ill")
    controls = [f"control_{number}" for number in range(6)]
    sites.site(tmp_path / "sites/controls", controls, 0 * sites.liver(), missingMasks="empty")
    assert list(plans_alone(tmp_path)) == ["ill"]

    alone = Request(None, (f"controls={tmp_path / 'sites/controls'}",)).job()
    with pytest.raises(InputError, match="nothing to learn"):
        configure_job(alone, print)


def design_with(root, *settings, is_saved=False):
    for site in ("north", "south"):
        write_site(root / "sites" / site, ["t1"])
    job = Request(root / "sites", (), test_fraction=0.2).job()
    if is_saved:
        data = {"dataset": "data", "modalities": ["t1"], "regions": {"lesion": ["lesion"]}, "testFraction": 0.2}
        settings = ("model={network: {}}", f"data={json.dumps(data)}", "rounds.count=3", *settings)
    job = changed_job(job, settings, job.data_folders())
    return job, Design(job, root / "out", lambda: plan_of(job))


@pytest.mark.parametrize(
    "rule",
    ["{algorithm: FedAdam}", "{algorithm: NormClippedMean, maxNorm: 1}", "{algorithm: FedAvgM, serverMomentum: 0.5}"],
)
def test_a_baseline_has_the_plan_that_it_has_without_the_jobs_rule(tmp_path, rule):
    plans = []
    for settings in ([], [f"aggregation={rule}"]):
        _, design = design_with(tmp_path, *settings)
        trainings = design.trainings(choose_variants(None, {}, ["pooled", "alone"]), 1)
        plans.append([plan_of(design.job_of(each)).model_dump(exclude={"job"}) for each in trainings])
    assert plans[0] == plans[1]
    assert {plan["aggregation"]["algorithm"] for plan in plans[1]} == {"FedAvg"}


def test_a_baseline_takes_over_the_schedule_of_the_server_and_does_not_rescale_its_updates(tmp_path):
    rule = "aggregation={algorithm: FedAvgM, serverLearningRate: 0.1, serverSchedule: polynomial}"
    _, design = design_with(
        tmp_path, rule, "training={updateRms: 0.01, optimizer: {schedule: constant}}", is_saved=True
    )
    (pooled,) = design.trainings(choose_variants(None, {}, ["pooled"]), 1)
    plan = plan_of(design.job_of(pooled))
    assert plan.aggregation.algorithm == "FedAvg"
    assert plan.training.update_rms is None
    assert plan.training.optimizer.schedule == "polynomial"


@pytest.mark.parametrize("is_saved", [False, True])
def test_a_row_that_an_earlier_release_has_begun_keeps_its_rule_for_all_seeds(tmp_path, is_saved):
    job, design = design_with(tmp_path, "aggregation={algorithm: FedAdam, tau: 0.1}", is_saved=is_saved)
    trainings = design.trainings(choose_variants(None, {}, ["pooled"]), 2)
    begun = configure_job(job, lambda _: None)
    folder = Folder(trainings[0].folder)
    folder.make()
    folder.plan.write_bytes(begun.plan().canonical())
    if begun.configuration:
        write_record(folder.out / CONFIGURATION, begun.configuration)

    assert [plan_of(design.job_of(each)).aggregation for each in trainings] == [begun.plan().aggregation] * 2


@pytest.mark.parametrize(("variant", "is_refused"), [("pooled", True), ("alone", True), ("federated", False)])
def test_a_program_that_reads_its_own_files_has_no_baselines(tmp_path, variant, is_refused):
    for site in ("north", "south"):
        (tmp_path / site).mkdir()
        (tmp_path / site / "table.csv").write_text("age\n50\n")
    program = tmp_path / "program/train.py"
    program.parent.mkdir()
    program.write_text("import fedward\nfederation = fedward.connect({})\n")
    job = Request(program, [f"{site}={tmp_path / site}" for site in ("north", "south")]).job()
    # The federated run has completed without a call of `cases()`.
    federated = Folder(run_folder_of(tmp_path / "out", "federated", 0, None))
    record_call(federated.program("north"), Call.CONNECT)
    federated.plan.write_bytes(job.plan().canonical())
    federated.model.touch()
    (chosen,) = choose_variants(None, {}, [variant])
    with pytest.raises(InputError, match="--only federated") if is_refused else nullcontext():
        Design(job, tmp_path / "out", job.plan).check(chosen)


def test_only_the_plain_federation_and_the_pool_are_one_fit_with_one_step_in_a_round(tmp_path):
    for site in ("north", "south"):
        names = [f"{kind}/{site}{kind}{number}.png" for kind in "ab" for number in range(6)]
        declare(classified_sites.pictures(tmp_path / "sites" / site, names), oneCasePerPatient=True)
    job = Request(tmp_path / "sites", (), test_fraction=0.2, targets=["class"]).job()
    design = Design(job, tmp_path / "out", lambda: plan_of(job))
    variants = choose_variants(None, parse_variants(["strong:training.penalties=[50]"]), ())
    folders = {}
    for training in design.trainings(variants, 1):
        own, folder = design.job_of(training), Folder(training.folder)
        folder.make()
        folder.plan.write_bytes(plan_of(own).canonical())
        folder.attempt.write_text(json.dumps({"data": own.data_folders()}, default=str))
        folders[training.variant.name] = runs.write(folder.out, runs.result(), runs.records(rounds=2))

    (note,) = notes_on_equal_fits({name: Run(folder, runs.result()) for name, folder in folders.items()})

    assert "federated and pooled" in note
    assert Trained(folders["federated"], runs.result(), "federated").steps_by_round() == {1: 1, 2: 1}


@pytest.mark.parametrize(("count", "rank"), [(2, 2), (4, 3), (13, 9)])
def test_the_small_site_of_the_example_fits_any_number_of_sites(tmp_path, count, rank):
    for number in range(1, count + 1):
        write_site(tmp_path / f"sites/s{number:02}", ["t1"], patients=3)
    job = Request(tmp_path / "sites", (), test_fraction=0.2).job()
    (small,) = Design(job, tmp_path / "out", lambda: plan_of(job)).trainings(choose_variants(EXAMPLE, {}, ["small"]), 1)
    assert small.variant.site == f"s{rank:02}"


def run_with_split(out, job, split):
    """Return the weights of a run in which every site had this split."""
    run = Folder(out)
    run.make()
    plan = plan_of(job)
    run.plan.write_bytes(plan.canonical())
    run.attempt.write_text(json.dumps({"data": job.data_folders()}, default=str))
    run.model.touch()
    ensure_key(run)
    key = key_file(run).read_bytes()
    members = tuple(Member(pseudonym(key, name), pseudonym(key, name), part) for name, part in split.items())
    for site in plan.sites:
        store = CohortStore(run.gateway(site))
        store.write_record(CohortRecord(job=plan.job, dataset=plan.data.dataset, fixed_at=datetime.now(UTC)))
        store.write_cohort(plan.job.uid, Cohort(key_id(key), members))
    return run.model


@pytest.mark.parametrize("test_fraction", [0.2, None])
def test_the_baselines_of_a_continued_job_keep_the_earlier_split(tmp_path, test_fraction):
    for site in ("north", "south"):
        write_site(tmp_path / "sites" / site, ["t1"])
    split = {f"p{number}": part for number, part in enumerate(["training", "validation", "test"] * 2)}
    job = Request(tmp_path / "sites", (), test_fraction=test_fraction).job()
    weights = run_with_split(tmp_path / "first", job, split)
    job = changed_job(job, [f"model.initial.file={weights}"], job.data_folders())
    design = Design(job, tmp_path / "out", lambda: plan_of(job))
    (pooled,) = design.trainings(choose_variants(None, {}, ["pooled"]), 1)
    north_alone, _ = design.trainings([Variant(ALONE, ALONE)], 1)

    def split_of_south(training, pool):
        patients = read_pool(design.job_of(training).data_folders()[pool]).sites["south"].patients
        return {each.cases[0]: each.split for each in patients}

    used = {case_key(name): part for name, part in split.items() if test_fraction or part != "test"}
    scored = "test" if test_fraction else "validation"
    assert split_of_south(pooled, "pooled") == used
    assert split_of_south(north_alone, "other-sites") == {case: part for case, part in used.items() if part == scored}
