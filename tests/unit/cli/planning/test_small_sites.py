"""The plan, the review and the comparisons of a local job whose sites are small for their `minCases`."""

from dataclasses import replace

import numpy as np
import pytest
import yaml
from tests.unit.cli.scans import write_site
from tests.unit.imaging.datasets import classified_sites

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.overrides import parse_override
from fedward_cli.jobs.saving import configure_for_hub
from fedward_cli.local.compare.trainings import Design
from fedward_cli.local.compare.variants import choose_variants
from fedward_cli.local.plan import plan_summary
from fedward_cli.local.request import Request
from fedward_cli.study.review import review
from fedward_cli.study.subject import Subject
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_operator.api.job import Resources
from fedward_operator.api.policy_status import InspectedDataset
from fedward_protocol.tensors import write_tensors

PATIENTS = {"north": 13, "south": 5, "west": 6, "tiny": 3}


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    for site, count in PATIENTS.items():
        write_site(root / site, [f"{site}{number}" for number in range(count)])
    return root


def job_at(root, sites, *overrides):
    job = {"model": {"auto": {}}, "data": {"dataset": "data", "testFraction": 0.2}, "sites": {"names": sites}}
    resources = [("FederatedJob", "job", job)]
    for site in sites:
        dataset = {"name": "data", "volume": {"hostPath": {"path": site}}, "share": "statistics"}
        resources.append(("SitePolicy", site, {"datasets": [dataset], "privacy": {"exactResults": True}}))
    documents = [
        {"apiVersion": "fedward.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
        for kind, name, spec in resources
    ]
    (root / "job.yaml").write_text(yaml.safe_dump_all(documents))
    return Request(root / "job.yaml", (), overrides=overrides).job()


def cases_in_test(job):
    plan = configure_job(job, print).plan()
    names = set()
    for site, folder in job.data_folders().items():
        selection = Selection.for_job(plan, is_external=plan.is_external(site), min_cases=job.min_cases[site])
        dataset = open_dataset(folder, selection)
        used = dataset.check(case_reader(dataset.channels)).used
        names |= {each.case.name.rpartition("/")[2] for each in used if each.split == "test"}
    return names


def test_the_plan_shows_what_each_site_lacks(root):
    screen = plan_summary(configure_job(job_at(root, ["north", "south"]), print), 80)
    lines = [" ".join(line.split()) for line in screen.splitlines()]
    assert "north yes no: lacks 10 patients yes" in lines
    assert "south yes no: lacks 18 patients no: lacks 8 patients" in lines


def test_a_policy_without_a_choice_of_protection_starts_no_run(root):
    job_at(root, ["north"])
    (root / "job.yaml").write_text((root / "job.yaml").read_text().replace("exactResults: true", "minCases: 5"))
    with pytest.raises(InputError, match=r"north: .*patientBudget: .*exactResults: true"):
        configure_job(Request(root / "job.yaml", ()).job(), print).check_local()


def test_a_saved_job_is_planned_for_the_default_min_cases_but_a_run_on_folders_is_not(root):
    job = Request(None, [f"north={root / 'north'}"], test_fraction=0.2).job()
    under_policy = configure_job(job_at(root, ["north"]), print, runs_here=False).plan()

    assert under_policy.data.fits_split
    assert configure_for_hub(job, print).plan().data == under_policy.data
    assert not configure_job(job, print).plan().data.fits_split


def test_a_job_with_explicit_settings_is_counted_with_its_fitted_split(root):
    explicit = configure_job(job_at(root, ["north", "west"], "data.fitSplit=false"), print)
    spec = explicit.set_fields
    del spec["data"]["fitSplit"]
    job = configure_job(job_at(root, ["north", "west"]).with_spec(spec), print)
    assert job.check_local().site_sizes()["west"].counted.training == PATIENTS["west"]


def program_at(root, *overrides):
    (root / "train.py").write_text("import fedward\nfedward.connect({})")
    job = Request(root / "train.py", [f"north={root / 'north'}"], rounds=1, overrides=overrides).job()
    return replace(job, policies=job_at(root, ["north"]).policies)


def test_a_new_program_is_fitted_but_neither_a_begun_nor_a_continued_one(root, tmp_path):
    job = program_at(root)
    assert job.plan().data.fits_split

    unfitted = job.plan().model_copy(update={"data": job.job.spec.data})
    assert job.resuming(BegunRun(unfitted, job.set_fields)).plan() == unfitted

    run = Folder(tmp_path)
    run.make()
    run.plan.write_bytes(unfitted.canonical())
    write_tensors(run.model, {"w": np.zeros(1, np.float32)})
    assert not program_at(root, f"model.initial.file={run.model}").plan().data.fits_split


def test_a_job_is_saved_from_a_sample_that_is_too_small_for_a_hospital(root):
    said = []
    job = configure_for_hub(Request(None, [f"tiny={root / 'tiny'}"]).job(), said.append)
    assert job.plan().sites == ("tiny",)
    assert any(line.startswith("warning: ") and "minCases of 5" in line for line in said)


def test_a_site_below_its_min_cases_is_named(root):
    with pytest.raises(InputError, match=r"tiny .* lacks 2 patients for its minCases of 5"):
        configure_job(job_at(root, ["north", "tiny"]), print)


def test_a_site_that_cannot_train_stops_only_a_job_whose_quorum_needs_it(root):
    unfitted = (root, ["north", "west"], "data.fitSplit=false")
    with pytest.raises(InputError, match=r"quorum of 2, because west \(lacks 1 patient\)"):
        configure_job(job_at(*unfitted), print).check_local()
    job = configure_job(job_at(*unfitted, "rounds.quorum=1"), print).check_local()
    assert job.cautions()[0].message.startswith("west (lacks 1 patient) cannot train")


@pytest.mark.parametrize(
    ("patients", "declared", "numbers", "warns"),
    [
        (16, {"training": 4, "validation": 5, "test": 7}, "4 for training, 5 for validation and 7", True),
        (16, {"drawn": 16}, "11 for training, 0 for validation and 5 for the test", False),
        (4, None, "4 for training, 0", True),
    ],
)
def test_a_review_has_the_hospitals_own_numbers(root, patients, declared, numbers, warns):
    job = configure_job(job_at(root, ["south"]), print)
    inspected = InspectedDataset(
        name="data", basis="0" * 32, complete=patients, patients=patients, declared_split=declared
    )
    page = review(Subject(job.plan(), "south", job.policies["south"].spec, None, Resources(), "", inspected=inspected))
    assert numbers in dict(page.facts)["Your split"]
    assert any("cannot take part" in each for each in page.warnings) == warns


def test_the_baselines_test_the_patients_of_the_federation(root, tmp_path):
    job = job_at(root, ["north", "south"])
    design = Design(job, tmp_path, configure_job(job, print).plan, has_own_policies=True)
    tested = [cases_in_test(design.job_of(each)) for each in design.trainings(choose_variants(None, {}, ()), 1)]
    assert len(tested[0]) == 5
    assert tested == [tested[0]] * 4


def test_a_bundle_is_fitted_but_not_beside_baselines_that_cannot_be(root, tmp_path):
    (root / "bundle/configs").mkdir(parents=True)
    (root / "bundle/configs/train.json").write_text("{}")
    job = Request(root / "bundle", [f"north={root / 'north'}"], rounds=1).job()
    job = replace(job, policies=job_at(root, ["north"]).policies)
    assert job.plan().data.fits_split

    design = Design(job, tmp_path / "out", job.plan, has_own_policies=True)
    (federated,) = design.trainings(choose_variants(None, {}, ["federated"]), 1)
    assert design.job_of(federated).job.spec.data.fit_split is False


def test_a_comparison_that_began_without_a_fitted_split_keeps_its_patients(root, tmp_path):
    job = job_at(root, ["north"])
    plan = configure_job(job, print).plan()
    begun = plan.model_copy(update={"data": plan.data.model_copy(update={"fit_split": None})})
    design = Design(job, tmp_path, lambda: begun, has_own_policies=True)
    first, second = design.trainings(choose_variants(None, {}, ["federated"]), 2)
    Folder(first.folder).make()
    Folder(first.folder).plan.write_bytes(begun.canonical())
    assert len(cases_in_test(design.job_of(second))) == 3


@pytest.fixture
def rare_diagnosis(tmp_path):
    """Return a job of three hospitals, each of which has three malignant cases among 20."""
    sites = ["east", "north", "south"]
    for site in sites:
        classified_sites.site(tmp_path / site, diagnosis=["malignant"] * 3 + ["benign"] * 17)
    return job_at(tmp_path, sites, "data.targets=[{name: diagnosis, classes: [benign, malignant]}]")


def test_a_local_plan_counts_the_small_tests_that_its_sites_will_sum(rare_diagnosis):
    job = configure_job(rare_diagnosis, print)
    assert [size.counted.test for size in job.site_sizes().values()] == [5, 5, 5]
    assert [row["test"] for row in job.outlook(job.plan()).rows()] == ["yes"] * 3


def test_a_run_that_began_without_a_sum_keeps_its_plan(rare_diagnosis):
    job = configure_job(rare_diagnosis, print)
    data = job.plan().data.model_copy(update={"small_test": None})
    begun = job.plan().model_copy(update={"sums_tests": False, "data": data})
    assert job.resuming(BegunRun(begun, job.set_fields)).plan() == begun


def test_variants_without_a_sum_test_the_patients_of_the_summed_job(rare_diagnosis, tmp_path):
    variants = choose_variants(None, {"plain": [parse_override("aggregation.secure=false", "test")]}, ())
    design = Design(rare_diagnosis, tmp_path / "out", configure_job(rare_diagnosis, print).plan, has_own_policies=True)
    trainings = [each for each in design.trainings(variants, 1) if each.variant.site in (None, "east")]
    tested = [cases_in_test(design.job_of(each)) for each in trainings]
    assert len(tested[0]) == 15
    assert tested == [tested[0]] * 4
