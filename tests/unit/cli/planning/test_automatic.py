"""Jobs that are configured from the sites' data."""

import numpy as np
import pytest
from tests.process import in_process
from tests.unit.cli import runs
from tests.unit.cli.models.stored_models import keep
from tests.unit.cli.planning.begun_runs import start
from tests.unit.cli.scans import LABELS, write_site
from tests.unit.imaging.survey import sites
from tests.unit.imaging.survey.sites import ball, ct
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job, sourceless_spec, with_stored_choices
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.findings import by_cause, with_details
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.site_data import survey_sites
from fedward_cli.local.plan import caveats, notes
from fedward_cli.local.preparation import estimated_preparation
from fedward_cli.records import CONFIGURATION, WARNINGS, Configuration, Warnings, read_configuration, write_record
from fedward_cli.report.findings import findings_of
from fedward_cli.runs import Run
from fedward_cli.study.review import review
from fedward_cli.study.subject import Subject
from fedward_operator.api.job import Resources


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_saved_job_is_explicit_and_keeps_what_the_user_set(encoding, tmp_path, command):
    site = write_site(tmp_path / "north", encoding=encoding)

    command("run", site, "--rounds=7", "--set=training.batchSize=1", "--save", tmp_path / "job.yaml")

    plan = load_job(tmp_path / "job.yaml").plan()
    assert (plan.rounds.count, plan.training.batch_size, plan.training.patch) == (7, 1, (16, 16, 16))
    assert {each.region: each.value for each in plan.data.label_values} == LABELS
    assert str(tmp_path) not in (tmp_path / "job.yaml").read_text()


def test_a_momentum_needs_no_algorithm(tmp_path):
    write_site(tmp_path / "north")

    start(tmp_path, "aggregation.serverMomentum=0.3")

    rule = Folder(tmp_path / "out").read_plan().aggregation
    assert (rule.algorithm, rule.server_momentum) == ("FedAvgM", 0.3)


def test_a_job_without_an_algorithm_resumes_a_run_with_fedavg_only_if_that_may_have_been_the_default(tmp_path):
    write_site(tmp_path / "north")
    out = tmp_path / "out"
    start(tmp_path, "aggregation={algorithm: FedAvg, weightExponent: 0.5}")
    job = load_job(None, ["aggregation.weightExponent=0.5"], {"north": tmp_path / "north"}, spec=sourceless_spec())
    assert with_stored_choices(job, out) is None

    stored = read_configuration(out)
    as_in_0_8 = Configuration(schema_version=1, given=stored.given, spec=stored.spec, choices=stored.choices)
    write_record(out / CONFIGURATION, as_in_0_8)

    begun = Folder(out).read_plan()
    assert with_stored_choices(job, out).resuming(BegunRun(begun)).plan() == begun


def test_effort_sets_the_length_of_automatic_jobs_only(tmp_path, command, documents):
    site = write_site(tmp_path / "north")
    for effort in ("quick", "full"):
        command("run", site, "--effort", effort, "--save", tmp_path / effort)
    assert load_job(tmp_path / "quick").plan().rounds.count < load_job(tmp_path / "full").plan().rounds.count
    assert "model.auto" in command("plan", documents.path, "--effort=full", code=2).err


def test_the_plan_estimates_the_preparation_of_large_scans_and_warns_of_too_little_memory(tmp_path):
    sites.site(tmp_path / "north")
    settings = ["training.spacing=[1, 1, 1]", "resources.memory=1Gi"]
    job = configure_job(load_job(None, settings, {"north": tmp_path / "north"}, spec=sourceless_spec()), print)
    assert not any("memory" in line for line in caveats(job))

    statistics = job.site_data.statistics
    statistics["north"] = statistics["north"].model_copy(update={"cases": 100, "extent": (500, 500, 400)})
    estimate = estimated_preparation(job, job.plan())["north"]
    assert estimate["disk"] == "20.0 GB"  # 10¹⁰ voxels of 2 bytes
    assert 2 < float(estimate["leastMemory"].removesuffix(" GiB")) < 4
    assert any("north: its scans need about" in line and "resources.memory is 1Gi" in line for line in caveats(job))


def test_a_resumed_run_keeps_its_plan_although_the_data_have_changed(tmp_path):
    write_site(tmp_path / "north")
    first = start(tmp_path)
    write_site(tmp_path / "north", spacing=(2, 2, 2))

    second = start(tmp_path, "backoffLimit=9")

    assert (second.number, second.plan.digest()) == (2, first.plan.digest())
    with pytest.raises(InputError, match=r"training\.batchSize: was \d+, is 13"):
        start(tmp_path, "training.batchSize=13")


def test_a_site_without_data_is_named(tmp_path, command):
    (tmp_path / "empty").mkdir()
    output = command("plan", write_site(tmp_path / "north"), f"--site=south={tmp_path / 'empty'}", code=2)
    assert "south: DatasetEmpty" in output.err


def test_an_automatic_job_for_a_hub_is_left_to_the_hub(good, write, command):
    path = write(good.split("---")[0].replace("network: {name: UNet}", "auto: {}"))
    assert "auto: {}" in command("plan", path).out


def test_a_note_names_the_limit_that_all_scores_need(documents):
    regions = [f"data.regions.organ{number}=[organ{number}]" for number in range(117)]
    (note,) = notes(load_job(documents.path, regions))
    assert note.endswith("set evaluation.maxMetrics to 236")
    assert notes(load_job(documents.path, [*regions, "evaluation.maxMetrics=236"])) == []


def test_without_pretrained_weights_a_run_stops_until_it_names_a_network(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_PRETRAINED", str(tmp_path / "empty"))
    sites.site(tmp_path / "north", mask=np.tile(sites.liver(), (4, 4, 1)), spacing=(1, 1, 5))

    with pytest.raises(InputError, match="FEDWARD_PRETRAINED") as raised:
        start(tmp_path)

    network = start(tmp_path, raised.value.messages[-1].rpartition("--set ")[2]).plan.model.network
    assert (network.name, network.pretrained) == ("DynUNet", None)


def test_a_stored_run_that_lacked_its_pretrained_weights_still_says_so(tmp_path):
    (tmp_path / "configuration.json").write_text('{"given": {}, "spec": {}, "choices": [], "lacksWeights": true}')
    assert "TrainedWithoutWeights" in {each.code for each in findings_of(Run(tmp_path, runs.result()))}


@pytest.mark.torch
def test_the_tensors_of_a_bare_file_tell_a_mobilenet_from_a_resnet(tmp_path):
    sites.site(tmp_path / "north", mask=np.tile(sites.liver(), (4, 4, 1)), spacing=(1, 1, 5))
    first = start(tmp_path, "model.network.name=MobileNetUNet").plan
    weights = agent.create_model(first, tmp_path)

    job = load_job(None, [f"model.initial.file={weights}"], {"north": tmp_path / "north"}, spec=sourceless_spec())

    assert configure_job(job, print).plan().model.network == first.model.network


def test_a_job_continues_from_a_hospitals_copy_with_its_preparation_and_offline(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_PRETRAINED", str(tmp_path / "empty"))
    sites.site(tmp_path / "north", mask=np.tile(sites.liver(), (4, 4, 1)), spacing=(1, 1, 5))
    job = load_job(None, ["training.spacing=[1.25, 1.25, 5]"], {"north": tmp_path / "north"}, spec=sourceless_spec())
    first = configure_job(job, print).plan()
    keep(tmp_path, first)
    (weights,) = tmp_path.glob("models/*/model.safetensors")

    plan = start(tmp_path, f"model.initial.file={weights}").plan

    assert plan.model.network == first.model.network
    assert (plan.model.network.name, plan.training.spacing) == ("MobileNetUNet", (1.25, 1.25, 5))


def test_plan_warns_of_a_spacing_that_loses_a_label(tmp_path):
    sites.site(tmp_path / "north")

    def cautions(step):
        settings = [f"training.spacing=[{step}, {step}, 1]"]
        return configure_job(
            load_job(None, settings, {"north": tmp_path / "north"}, spec=sourceless_spec()), print
        ).cautions()

    assert cautions(1) == []
    assert (
        "even the ground truth reaches a Dice of only about 0.00 for liver, 0.00 for tumour" in cautions(8)[0].message
    )


@pytest.mark.torch
def test_a_job_continues_from_the_bare_file_of_a_resnet(tmp_path):
    sites.site(tmp_path / "north", mask=np.tile(sites.liver(), (4, 4, 1)), spacing=(1, 1, 5))
    first = start(tmp_path, "model.network.name=ResNetUNet").plan
    weights = agent.create_model(first, tmp_path)

    job = load_job(None, [f"model.initial.file={weights}"], {"north": tmp_path / "north"}, spec=sourceless_spec())

    assert configure_job(job, print).plan().model.network.name == "ResNetUNet"


def test_copied_channels_are_one_finding_although_the_sites_have_copied_different_ones(tmp_path):
    names = {"north": ["t1n", "t2f", "t2w"], "south": ["t2w", "t2f", "t1n"]}
    copies = {"north": {"00": "t2f"}, "south": {"00": "t2f", "01": "t2w"}}
    for site, channels in names.items():
        for case in ("00", "01", "02", "03"):
            for index, name in enumerate(channels):
                source = "t1n" if copies[site].get(case) == name else name
                scan = ct(f"{site} {case} {source}", ball(case)) + 1000
                sites.save(tmp_path / site / f"imagesTr/{case}_000{index}.nii", scan)
            sites.save(tmp_path / site / f"labelsTr/{case}.nii", ball(case))
        sites.describe(tmp_path / site, channel_names=channels, labels={"ball": 1})
    job = load_job(None, (), {site: tmp_path / site for site in names}, spec=sourceless_spec(tmp_path / "out"))
    found = [each for each in survey_sites(job, print).findings if each.code == "ChannelCopied"]
    write_record(tmp_path / WARNINGS, Warnings(warnings=[each.finding for each in found]))

    (finding,) = [each for each in findings_of(Run(tmp_path, runs.result())) if each.code == "ChannelCopied"]
    (line,) = map(with_details, by_cause(found))

    assert finding.sites == ("north", "south")
    for text in (finding.message, line):
        assert [text.count(each) for each in ("t1n and t2f", "t1n and t2w", "same image")] == [1, 1, 2]


def test_plan_and_review_name_a_required_filter_that_works_against_the_job(good, write):
    path = write(good.replace("{name: normClip, maxNorm: 5}", "{name: svt}"))
    for site in ("north", "south"):
        (path.parent / "data" / site).mkdir(parents=True)
    job = load_job(path)

    def is_named(line):
        return "requiredFilters add svt" in line

    assert [line.split(": ")[1] for line in filter(is_named, caveats(job))] == ["south"]
    for site, rules in job.policies.items():
        found = review(Subject(job.plan(), site, rules.spec, None, Resources(), "waits for your approval"))
        assert any(map(is_named, found.warnings)) == (site == "south")


@pytest.mark.parametrize(("options", "is_said"), [([], True), (["--set=resources.gpu.count=1"], False)])
def test_saving_says_if_the_job_asks_for_no_gpu(tmp_path, options, is_said):
    (tmp_path / "north").mkdir()
    (tmp_path / "train.py").write_text("import fedward\nfedward.connect({})\n")
    site = f"--site=north={tmp_path / 'north'}"
    printed = in_process.fedward("run", tmp_path / "train.py", site, *options, "--save", tmp_path / "job.yaml")
    assert ("resources.gpu.count" in printed) == is_said
