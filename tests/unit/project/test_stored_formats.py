"""Invitations, job tokens, ledgers, packed updates, job files, checked cases and copied sites of every release.

`tests/unit/node/gateway/test_first_release.py` has the token and the ledger of the first release.
`tests/unit/cli/prediction/test_predict_resumption.py` has the journals of predictions, which need torch.
`tests/unit/operator/site/test_studies.py` has the approvals of studies.
`tests/process/test_frameworks.py` has the checkpoints of Lightning and Transformers.
"""

import functools
import json
import shutil

import numpy as np
import pytest
import yaml
from hack.federation import helm
from tests import releases
from tests.unit.imaging.datasets.case_records import entries
from tests.unit.imaging.datasets.sites import split_of
from tests.unit.protocol.job_tokens import KEY, NOW, job_token

from fedward_cli.data.copies import changed_sources, check_copies, sources_of
from fedward_cli.errors import InputError
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.loading import load_job
from fedward_cli.records import read_result
from fedward_cli.study.checked_records import local_records
from fedward_imaging.survey import survey
from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.single_cases import Cases
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.study_cohorts import StudyCohorts
from fedward_node.gateway.storage.study_subgroups import StudySubgroups
from fedward_operator.site.statistics_store import StatisticsStore
from fedward_protocol.datasets.cohort import Cohort, Member
from fedward_protocol.datasets.inspection import RECORD_VARIABLE
from fedward_protocol.encodings.patches import apply_patches
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.job_token import Budget, PatientBudget, verify
from fedward_protocol.kept_models import list_models
from fedward_protocol.plan import Fold, JobIdentity, Plan
from fedward_protocol.privacy.composition import JobLoss
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import TensorFile
from fedward_protocol.wire.federation_pb2 import SingleCases

CA = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
ENCODINGS = ("fp32", "sparse", "fp16", "bf16", "int8")
TOKEN_FIELDS = {
    "0.2.0": {"min_cases": 5, "patient_budget": {"epsilon": 8}},
    "0.4.0": {"same_patients": ["other"], "evaluation": {"max_epsilon": 8, "subgroups": ["sex"]}},
}
"""Limits that a job token has had since a version."""

STUDY = {"job": "uid-of-approved", "since": "2026-03-01T11:00:00Z"}
TEST_CASES = [f"{number:016}" for number in range(4)]
SITES_OF_MODEL = {"trained": ["north"], "missing": {"south": 2, "east": 0}, "scored": ["north", "south"]}

PREAMBLE = '''
import importlib, json, sys
from pathlib import Path

out, given = Path(sys.argv[1]), json.loads(sys.argv[2])

def find(name, *modules):
    """Return a name from the first of the modules that has it; it has moved between releases."""
    for module in modules:
        try:
            return getattr(importlib.import_module(module), name)
        except (ImportError, AttributeError):
            pass
    raise LookupError(name)
'''
INVITATION = """
Invitation = find("Invitation", "fedward_cli.cluster.sites", "fedward_cli.cluster.invite")
invited = Invitation("mercy", "study.example", "hub.example:8443", given["ca"], "a.b.c", "2026-03-08T12:00:00Z", False)
(out / "invitation.yaml").write_text(invited.values())
"""
TOKEN_LEDGER_AND_PLANS = """
from fedward_protocol.job_token import sign
from tests.unit.protocol.test_job_token import KEY, job_token

(out / "token").write_bytes(sign(job_token(**given["token"]), KEY))

Cost = find("Cost", "fedward_node.gateway.accounting", "fedward_node.gateway.privacy")
ledger = find("Ledger", "fedward_node.gateway.ledger", "fedward_node.gateway.privacy")(out / "ledger.db")
for number, cost in enumerate([Cost(pure=1), Cost(gaussian=0.04), Cost(gaussian=0.04)], 1):
    ledger.charge("brats", str(number), cost, None)
    ledger.charge_reported("brats", ("job", number, "00"), number, 1e-5, None)
ledger.charge("unfiltered", "1", None, None)
(out / "spent.json").write_text(json.dumps({name: ledger.spent(name) for name in ledger.datasets()}))

load_job = find("load_job", "fedward_cli.jobs.job_file", "fedward_cli.job_file")
for name in given["examples"]:
    (out / f"{name}.plan").write_bytes(load_job(Path("examples", name)).plan().canonical())
"""
PACKED = """
import numpy as np
from fedward_protocol.encodings.patches import apply_patches, write_patch
from fedward_protocol.encodings.updates import open_update, write_update
from fedward_protocol.tensors import TensorFile, write_tensors

random = np.random.default_rng(0)
dense = random.standard_normal(70_000, np.float32)
tensors = {"dense": dense, "tied": dense, "few": dense * (random.random(70_000) < 0.01), "zero": np.zeros(9, "f4")}
write_tensors(out / "before", tensors)
write_tensors(out / "after", tensors | {"few": 2 * tensors["few"]})
before, after = TensorFile(out / "before"), TensorFile(out / "after")
for encoding in given["encodings"]:
    with (out / f"{encoding}.update").open("wb") as file:
        write_update(file, before, before.layout, encoding, packs=True)
    update = open_update(out / f"{encoding}.update", before.layout, encoding)
    np.savez(out / encoding, **{name: update.read(name, 0, each.size) for name, each in tensors.items()})
    write_patch(out / f"{encoding}.patch", before, after, encoding)
    apply_patches(out / "before", [out / f"{encoding}.patch"], out / f"{encoding}.patched", encoding)
"""
RESERVATION = """
from datetime import UTC, datetime, timedelta
from fedward_node.gateway.ledger import Ledger
from fedward_protocol.privacy.composition import JobLoss

token = job_token(expires=datetime.now(UTC) + timedelta(days=1), **given["token"])
Ledger(out / "reserved.db").reserve(token, JobLoss(5, 1e-6, None))
"""
CHECKED_CASES_AND_COPIES = """
import os
from fedward_cli.data.split import split_dataset
from fedward_imaging.survey import survey
from tests.unit.cli.scans import write_site

os.environ["FEDWARD_RECORD_FOLDER"] = str(out / "records")
write_site(out / "checked")
survey(out / "checked")

write_site(out / "divided")
(out / "divided/opt-out.txt").write_text("eve")
split_dataset(out / "divided", out / "sites", sites=2)
"""
FOLDS_AND_HELD_STATISTICS = """
import asyncio
from fedward_protocol.plan import Fold
from tests.unit.imaging.datasets.sites import nnunet, split_of
from tests.unit.operator.site.test_held_statistics import Hospital

nnunet(out / "folded", [f"case{number}" for number in range(9)])
folds = [split_of(out / "folded", fold=Fold(number=number, count=3)) for number in (1, 2, 3)]
(out / "folds.json").write_text(json.dumps([[each.validation, each.test] for each in folds]))

async def share():
    from fedward_operator.api.policy import InspectedDataset
    from fedward_operator.site.statistics_store import StatisticsStore

    class Secrets:
        async def read(self, name):
            return {}
        async def write(self, name, files):
            (out / name).write_text(json.dumps({key: value.decode() for key, value in files.items()}))

    hospital = Hospital()
    await hospital.inspect(60, ill=18)
    await hospital.inspect(59, ill=17)
    await StatisticsStore(Secrets()).store(map(InspectedDataset.model_validate, hospital.status["datasets"]))

asyncio.run(share())
"""
STUDY_SPLIT = """
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.single_cases import Cases
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.study_cohorts import StudyCohorts
from fedward_node.gateway.storage.study_subgroups import StudySubgroups
from fedward_protocol.datasets.cohort import Cohort, Member
from fedward_protocol.wire.federation_pb2 import SingleCases

# The approved job never reads the data, so only the study's own records can hold later jobs to this one's patients.
token = job_token(study=given["study"])
cohort = Cohort("0" * 16, tuple(Member(each, each, "test", image=each) for each in given["test_cases"]))
assert StudyCohorts(out / "gateway").admit(token, cohort)
CohortStore(out / "gateway").write_cohort(token.job.uid, cohort)
cases = Cases(SingleCases(patients=range(4), subgroups={"sex": {"values": [0, 0, 1, 1]}}))
allowance = Allowance(2, True, (), False, True, 9, True, False, 9, frozenset(), subgroups={"sex": ("F", "M")})
assert StudySubgroups(out / "gateway").are_kept(token, cases, allowance)
"""
MODEL_SITES = """
from fedward_cli.records import Result
from fedward_protocol.kept_models import Receipt

file = {"sha256": "0" * 64, "nbytes": 1, "round": 3}
job = {"name": "liver", "namespace": "research", "uid": "uid-of-liver"}
receipt = {"job": job, "site": "north", "dataset": "liver", "planDigest": "0" * 64, "model": file, "files": {}}
receipt |= {"receivedAt": "2026-03-01T11:00:00Z", "needsLocal": False, "sites": given["model_sites"]}
Receipt.model_validate(receipt).write(out / "kept/liver")

result = {"state": "Completed", "name": "liver", "startedAt": "2026-03-01T11:00:00Z", "roundsPlanned": 4}
result["model"] = {"round": 3, "digest": "0" * 64, "sites": given["model_sites"]}
(out / "result.json").write_text(Result.model_validate(result).model_dump_json(by_alias=True))
"""
WRITERS = {
    "early 0.1.0": INVITATION,
    "0.1.0": TOKEN_LEDGER_AND_PLANS,
    "0.2.0": PACKED,
    "0.7.0": RESERVATION,
    "0.8.0": CHECKED_CASES_AND_COPIES,
    "0.9.0": FOLDS_AND_HELD_STATISTICS,
    "0.10.0": STUDY_SPLIT,
    "0.11.0": MODEL_SITES,
}
"""The code that writes the formats which exist since a version."""


def known_to(version, by_first_version):
    return [each for first, each in by_first_version.items() if version in releases.since(first)]


def token_fields(version):
    return {name: value for fields in known_to(version, TOKEN_FIELDS) for name, value in fields.items()}


def example_jobs(version):
    """Return the specs of a release's job files by their paths."""
    found = {}
    for path in sorted(releases.unpacked(releases.VERSIONS[version]).glob("examples/*.yaml")):
        for document in yaml.load_all(path.read_text(), yaml.CSafeLoader):
            if document["kind"] == "FederatedJob":
                found[path] = document["spec"]
    return found


def needs_no_data(spec):
    return "auto" not in spec["model"]


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """Return a function that gives the folder into which one interpreter of a version has written all formats."""

    @functools.cache
    def write(version):
        folder = tmp_path_factory.mktemp("written")
        examples = [path.name for path, spec in example_jobs(version).items() if needs_no_data(spec)]
        given = {"ca": CA, "token": token_fields(version), "examples": examples, "encodings": ENCODINGS}
        given |= {"study": STUDY, "test_cases": TEST_CASES, "model_sites": SITES_OF_MODEL}
        releases.run_python(version, PREAMBLE + "".join(known_to(version, WRITERS)), folder, json.dumps(given))
        return folder

    return write


@pytest.mark.charts
@pytest.mark.parametrize("version", releases.each_since("early 0.1.0"))
def test_an_invitation_installs_todays_chart(written, version):
    if helm.helm() is None:
        pytest.skip(helm.MISSING)
    text = helm.run(
        "template",
        "fedward",
        helm.CHARTS["site"],
        "--set=crds.enabled=false",
        "--values",
        written(version) / "invitation.yaml",
    )
    manifests = [each for each in yaml.load_all(text, yaml.CSafeLoader) if each]

    (operator,) = dict(helm.pod_templates(manifests))["fedward-site-operator"]["spec"]["containers"]
    for expected in ("mercy", "study.example", "hub.example:8443"):
        assert any(argument.endswith(expected) for argument in operator["args"]), expected
    (secret,) = (
        each for each in helm.of_kind(manifests, "Secret").values() if "invitation" in each["metadata"]["name"]
    )
    assert secret["stringData"]["token"] == "a.b.c"
    assert "MIIB" in text


@pytest.mark.parametrize("version", releases.each_since("0.1.0"))
def test_a_job_token_is_valid_with_all_its_limits(written, version):
    token = verify((written(version) / "token").read_bytes(), KEY.public_key(), NOW, "north")
    assert token == job_token(**token_fields(version))


@pytest.mark.parametrize("version", releases.each_since("0.1.0"))
def test_a_ledger_keeps_what_was_spent_and_enforces_both_budgets(written, version, tmp_path):
    expected = json.loads((written(version) / "spent.json").read_text())
    ledger = Ledger(shutil.copy(written(version) / "ledger.db", tmp_path))

    assert {name: ledger.spent(name) for name in ledger.datasets()} == pytest.approx(expected)
    assert (expected["unfiltered"], ledger.reported("brats")) == (None, 3)
    budget = Budget(epsilon=expected["brats"] + 0.5, delta=1e-5)
    assert ledger.charge("brats", "1", Cost(pure=1), budget) == pytest.approx(expected["brats"]), "it is charged once"
    with pytest.raises(RefusedError) as of_updates:
        ledger.charge("brats", "4", Cost(pure=1), budget)
    with pytest.raises(RefusedError) as of_patients:
        ledger.charge_reported("brats", ("next", 1, "00"), 1, 1e-5, PatientBudget(epsilon=3.5))
    assert of_updates.value.reason is of_patients.value.reason is Reason.BUDGET_SPENT


@pytest.mark.parametrize("version", releases.each_since("0.1.0"))
def test_the_example_jobs_load_and_resume_the_plans_that_the_release_made_of_them(written, version):
    examples = example_jobs(version)
    assert any(map(needs_no_data, examples.values()))
    for path, spec in examples.items():
        job = load_job(path)
        if needs_no_data(spec):
            stored = Plan.parse((written(version) / f"{path.name}.plan").read_bytes())
            assert job.resuming(BegunRun(stored)).plan() == stored, path.name


@pytest.mark.parametrize("version", releases.each_since("0.2.0"))
def test_packed_updates_and_patches_are_read_as_the_release_read_them(written, version, tmp_path):
    folder = written(version)
    layout = TensorFile(folder / "before").layout
    for encoding in ENCODINGS:
        update = open_update(folder / f"{encoding}.update", layout, encoding)
        with np.load(folder / f"{encoding}.npz") as then:
            for spec in layout.specs:
                assert update.read(spec.name, 0, spec.size).tobytes() == then[spec.name].tobytes(), encoding
        apply_patches(folder / "before", [folder / f"{encoding}.patch"], tmp_path / encoding, encoding)
        assert (tmp_path / encoding).read_bytes() == (folder / f"{encoding}.patched").read_bytes()


@pytest.mark.parametrize("version", releases.each_since("0.7.0"))
def test_a_reserved_budget_is_kept_from_other_jobs_until_its_job_ends(written, version, tmp_path):
    ledger = Ledger(shutil.copy(written(version) / "reserved.db", tmp_path))
    first = job_token(**token_fields(version))
    other = first.model_copy(update={"job": first.job.model_copy(update={"uid": "another"})})
    assert ledger.reservations(first.dataset) == {first.job.uid: JobLoss(5, 1e-6, None)}

    with pytest.raises(RefusedError) as refused:
        ledger.reserve(other, JobLoss(5, 1e-6, None))
    assert refused.value.reason is Reason.BUDGET_SPENT

    ledger.end_reservation(first.job.uid, first.attempt)
    ledger.reserve(other, JobLoss(5, 1e-6, None))


@pytest.mark.parametrize("version", releases.each_since("0.8.0"))
def test_a_record_of_checked_cases_changes_no_result_and_loses_a_patient_who_opts_out(written, version, monkeypatch):
    root = written(version) / "checked"
    monkeypatch.setenv(RECORD_VARIABLE, str(written(version) / "records"))
    (record,) = local_records([root])
    before = dict(entries(root))
    (root / "opt-out.txt").write_text("ada")

    checked = survey(root)

    erased = before.keys() - dict(entries(root))
    stored = b"".join(path.read_bytes() for path in record.iterdir())
    assert erased
    assert not any(subject in stored for subject in erased)
    shutil.rmtree(record)
    assert checked == survey(root)


@pytest.mark.parametrize("version", releases.each_since("0.8.0"))
def test_copied_sites_stay_usable_until_their_source_gets_another_opt_out(written, version, tmp_path):
    source = written(version) / "divided"
    sites = list((written(version) / "sites").iterdir())
    assert sources_of(sites) == {source}
    assert changed_sources(sites, tmp_path) == []
    check_copies(sites)

    (source / "opt-out.txt").write_text("eve\nada")

    assert [each.reason for each in changed_sources(sites, tmp_path)] == ["ResultOutdated"]
    with pytest.raises(InputError, match="opt-outs"):
        check_copies(sites)


@pytest.mark.parametrize("version", releases.each_since("0.9.0"))
def test_each_fold_has_the_patients_that_the_release_gave_it(written, version):
    folds = [split_of(written(version) / "folded", fold=Fold(number=number, count=3)) for number in (1, 2, 3)]
    then = json.loads((written(version) / "folds.json").read_text())
    assert [[list(each.validation), list(each.test)] for each in folds] == then


@pytest.mark.parametrize("version", releases.each_since("0.9.0"))
async def test_held_statistics_are_read_whole(written, version):
    class Secrets:
        async def read(self, name):
            return json.loads((written(version) / name).read_text())

    then = json.loads((await Secrets().read("fedward-statistics"))["statistics"])["brats"]

    held = (await StatisticsStore(Secrets()).load())["brats"]

    assert (held.patients, held.held) == (60, True)
    assert held.model_dump(mode="json", by_alias=True, exclude_unset=True) == then


@pytest.mark.parametrize("version", releases.each_since("0.10.0"))
def test_a_study_keeps_its_test_patients_and_their_subgroups(written, version, tmp_path):
    state = shutil.copytree(written(version) / "gateway", tmp_path / "gateway")
    token = job_token(study=STUDY, job=JobIdentity(name="later", namespace="research", uid="uid-of-later"))
    members = tuple(Member(each, each, "test", image=each) for each in TEST_CASES)
    cohorts = StudyCohorts(state)

    assert cohorts.first_cohort(token).members == members
    assert not cohorts.admit(token, Cohort("0" * 16, members[1:]))
    assert cohorts.admit(token, Cohort("0" * 16, members))

    def are_kept(sexes):
        cases = Cases(SingleCases(patients=range(4), subgroups={"sex": {"values": sexes}}))
        allowance = Allowance(2, True, (), False, True, 9, True, False, 9, frozenset(), subgroups={"sex": ("F", "M")})
        return StudySubgroups(state).are_kept(token, cases, allowance)

    CohortStore(state).write_cohort(token.job.uid, Cohort("0" * 16, members))
    assert not are_kept([0, 1, 0, 1])
    assert are_kept([0, 0, 1, 1])


@pytest.mark.parametrize("version", releases.each_since("0.11.0"))
def test_a_model_keeps_the_record_of_its_sites(written, version):
    (receipt,) = list_models(written(version) / "kept").models
    result = read_result(written(version))

    assert receipt.sites.model_dump(mode="json") == SITES_OF_MODEL
    assert result.model.sites == receipt.sites
    assert result.unfitted_sites == {"south": 2, "east": 0}
