"""A model's profiles, from the training program to the notes of `fedward predict`, the report and the review."""

import json
import shutil
import subprocess
import sys
import venv
from datetime import UTC, datetime
from types import SimpleNamespace

import numpy as np
import pytest
from tests.unit.autoconfig.earlier_models import PICTURES, planned
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.monai_bundles import plain_monai
from tests.unit.cli.prediction.new_scans import UNFAMILIAR, save, write_new_scans
from tests.unit.cli.privacy.review_subjects import subject
from tests.unit.imaging.classification.factories import classifier_plan, draw, write_pictures
from tests.unit.imaging.segmentation.factories import published
from tests.unit.node.trainer import program_agent as agent
from tests.unit.node.trainer.brats_folders import a_plan

from fedward.initial import load_initial
from fedward_cli.folders.bundles import write_monai_bundle
from fedward_cli.folders.run import Attempt, Folder
from fedward_cli.observation.observe import History
from fedward_cli.observation.outcome import Ending, result_of
from fedward_cli.records import RESULT, Score, write_record
from fedward_cli.report import write_report
from fedward_cli.study.pages import as_text
from fedward_cli.study.review import review
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.training.pretrained import VARIABLE
from fedward_operator.api.policy import Privacy
from fedward_operator.hub.planning import UnresolvableError
from fedward_operator.site.admission import violates_privacy
from fedward_protocol.pretrained import MOBILENET_V3
from fedward_protocol.profiles import PROFILES
from fedward_protocol.tensors import read_tensors

pytestmark = pytest.mark.torch

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 3}}


def lesion_plan(**sections):
    training = {"patch": [64, 48], "localSteps": 60, "optimizer": {"lr": 0.02}, "predictionChecks": True}
    return a_plan(
        model={"network": {"name": "UNet", "args": {"channels": [8, 8], "strides": [2], "num_res_units": 1}}},
        data={"dataset": "lesions", "modalities": ["image"], "regions": {"lesion": ["lesion"]}},
        training=training | {"coarseProfile": True},
        **sections,
    )


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    """Of 16 validation pictures, the last has a lesion that can hardly be seen."""
    published(MOBILENET_V3)
    folder = tmp_path_factory.mktemp("checks")
    data = folder / "data"
    names = [f"case{number:02}" for number in range(31)]
    for number, name in enumerate(names):
        picture = draw(number, "benign", "round")
        is_lesion = picture > 120
        save(data / f"imagesTr/{name}_0000.png", picture - 137 * is_lesion * (name == names[-1]))
        save(data / f"labelsTr/{name}.png", is_lesion)
    models.declare(data, ["image"], {"lesion": 1})
    (data / "split.json").write_text(json.dumps({"training": names[:15], "validation": names[15:]}))
    plan = lesion_plan()
    idle = {"steps": 1, "learning_rate": 1e-6}
    tasks = [{"evaluates": False}, idle, idle | {"evaluates": False}, {"trains": False}]
    *_, last = agent.run(plan, data, agent.create_model(plan, folder), folder / "s", tasks)
    run = models.deliver(folder / "run", plan, folder / "s/3.safetensors")
    write_monai_bundle(Folder(run), plan)
    return SimpleNamespace(plan=plan, data=data, run=run, metrics=last["metrics"])


def test_a_bundle_alone_points_out_the_poor_result_and_the_scan_of_another_kind(study, tmp_path, monkeypatch, capsys):
    bundle = shutil.copytree(study.run / "bundle", tmp_path / "bundle")
    monkeypatch.setenv(VARIABLE, str(tmp_path / "nowhere"))
    scans = write_new_scans(tmp_path / "scans")

    assert models.predict(bundle, scans, study.data / "imagesTr/case30_0000.png", "--out", tmp_path / "out") == 0

    notes = {row["case"]: row["note"] for row in models.table(tmp_path / "out")}
    assert notes["usual"] == ""
    assert UNFAMILIAR in notes["stripes"]
    assert "confidence of lesion" in notes["case30"]
    assert study.metrics["was_poor"] == study.metrics["was_doubted"] == study.metrics["was_poor_and_doubted"] == [1, 16]
    _, doubts, partial, _ = capsys.readouterr().out.splitlines()
    assert "stripes" in partial
    assert "usual" not in partial
    assert doubts.startswith("2 of 3 results flagged for review")


@pytest.mark.parametrize(
    ("training", "noted", "gap"), [(20, ["stripes"], "uses a default threshold"), (14, [], "not checked")]
)
def test_with_few_validation_patients_scans_are_checked_if_enough_train(study, tmp_path, training, noted, gap):
    data = shutil.copytree(study.data, tmp_path / "data")
    names = [f"case{number:02}" for number in range(31)]
    split = {"training": names[:training], "validation": names[training:24], "test": names[24:]}
    (data / "split.json").write_text(json.dumps(split))
    rounds = [{"steps": 1, "evaluates": False}] * 2
    agent.run(study.plan, data, study.run / "model.safetensors", tmp_path / "s", rounds)
    run = models.deliver(tmp_path / "run", study.plan, tmp_path / "s/2.safetensors")

    assert models.predict(run, write_new_scans(tmp_path / "scans"), "--out", tmp_path / "out") == 0

    assert [row["case"] for row in models.table(tmp_path / "out") if UNFAMILIAR in row["note"]] == noted
    assert gap in (tmp_path / "out/outlines.html").read_text().lower()


def test_a_program_predicts_alike_with_and_without_torch_and_can_then_use_monais_engines(study, tmp_path):
    program = """
import contextlib, io, multiprocessing, os, sys
import pytest
from fedward_cli import api

def predict(out):
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        (scan,) = api.predict(sys.argv[1], sys.argv[2], out=out).scans
    return scan.regions, scan.label_map.read_bytes(), printed.getvalue().replace(out, "OUT")

class Interrupting(io.StringIO):
    def write(self, text):
        raise KeyboardInterrupt

def be_refused():
    with pytest.raises(api.InputError, match="no such file"):
        api.predict(sys.argv[1], "absent.png", out="refused")

def assert_no_child():
    with pytest.raises(ChildProcessError):
        os.waitpid(-1, os.WNOHANG)

with pytest.raises(KeyboardInterrupt), contextlib.redirect_stderr(Interrupting()):
    predict("interrupted")  # at the warning about label values
assert_no_child()

first = predict("first-call")
assert "wrote 1 of 1" in first[2]
be_refused()
assert "torch" not in sys.modules

class CallingMeanwhile(io.StringIO):
    # Calls during another call, as a second thread can.
    def write(self, text):
        if "torch" not in sys.modules:
            fork = multiprocessing.get_context("fork").Process(target=be_refused, daemon=True)
            fork.start()
            fork.join(60)
            assert fork.exitcode == 0
            import torch
            be_refused()
        return len(text)

with contextlib.redirect_stderr(CallingMeanwhile()):
    assert predict("second-call") == first

assert predict("with-torch") == first
assert_no_child()
import ignite.engine, monai.engines
assert issubclass(monai.engines.SupervisedEvaluator, ignite.engine.Engine)
"""
    scan = study.data / "imagesTr/case00_0000.png"
    subprocess.run([sys.executable, "-c", program, study.run, scan], cwd=tmp_path, check=True)


@pytest.mark.thorough
def test_a_program_predicts_with_its_own_search_path_and_in_its_present_folder(study, tmp_path):
    program = """
import os, shutil, sys
sys.path[:] = sys.argv[2:]
import pytest
from fedward_cli import api

os.mkdir("work")
os.chdir("work")
with pytest.raises(api.InputError, match="no such file"):
    api.predict(sys.argv[1], "scans", out="out")

folder = os.getcwd()
shutil.rmtree(folder)
os.makedirs(f"{folder}/scans")
os.chdir(folder)
with pytest.raises(api.InputError) as refusal:
    api.predict(sys.argv[1], "scans", out="out")
assert "no such file" not in str(refusal.value)
"""
    venv.create(tmp_path / "empty", symlinks=True)
    subprocess.run([tmp_path / "empty/bin/python", "-c", program, study.run, *sys.path], cwd=tmp_path, check=True)


def test_monai_loads_a_bundle_with_profiles(study):
    found = models.voxels(plain_monai(study.run / "bundle", [study.data / "imagesTr/case00_0000.png"]))
    assert models.dice(found.squeeze().T > 0, draw(0, "benign", "round") > 120) > 0.9


def test_report_and_card_show_how_well_the_notes_found_the_poor_results(study):
    result = result_of(Attempt(study.plan, 1), History(study.run), datetime.now(UTC), Ending("Failed"))
    means = {"dice": 0.8, "was_poor": 20 / 100, "was_doubted": 19 / 100, "was_poor_and_doubted": 15 / 100}
    scores = tuple(
        Score(split="validation", site=site, metric=name, value=value)
        for site in ("north", "")
        for name, value in means.items()
    )
    write_record(study.run / RESULT, result.model_copy(update={"scores": scores}))
    write_report(study.run)
    for name in ("report.html", "model-card.md"):
        text = (study.run / name).read_text()
        assert "poor results, 75 %" in text
        assert "good results, 5 %" in text


@pytest.mark.parametrize("rounds", [0, 2])
def test_only_a_job_that_does_not_train_keeps_the_profiles_of_its_initial_model(study, rounds):
    weights = study.run / "model.safetensors"
    model = {name: np.zeros_like(values) for name, values in read_tensors(weights).items()}
    load_initial(model, weights, study.plan.model_dump(mode="json", by_alias=True) | {"rounds": {"count": rounds}})
    assert [model[name].any() for name in PROFILES] == [rounds == 0] * 2


def test_a_trainer_sends_no_profile_beside_noisy_scores_whatever_the_hub_has_planned(study, tmp_path):
    plan = lesion_plan(evaluation={"noise": {"epsilon": 1}})
    agent.run(plan, study.data, agent.create_model(plan, tmp_path), tmp_path / "s", [{"steps": 1}])
    assert not any(read_tensors(tmp_path / "s/1.safetensors")[name].any() for name in PROFILES)


def test_a_fine_tuned_classifier_points_out_a_scan_of_another_kind(tmp_path):
    from fedward_imaging.classification.predictor import Predictor

    published(MOBILENET_V3)
    write_pictures(tmp_path / "data", 0, 30, shapes=["round"])
    plan = classifier_plan(args={"trained_blocks": 1}, localSteps=1, predictionChecks=True, coarseProfile=True)
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"validation_fraction": 0.5})})
    agent.run(plan, tmp_path / "data", agent.create_model(plan, tmp_path), tmp_path / "s", [{}, {}])
    predictor = Predictor(plan, tmp_path / "s/2.safetensors", {})

    scans = find_scans([write_new_scans(tmp_path / "scans")], ["image"])
    found = {scan.name: UNFAMILIAR in "".join(predictor.predict(scan).warnings) for scan in scans}
    assert found == {"stripes": True, "usual": False}


@pytest.mark.parametrize(
    ("given", "has_profiles"),
    [
        ({}, True),
        ({"training": {"predictionChecks": False}}, False),
        ({"training": PRIVATE}, False),
        ({"evaluation": {"noise": {"epsilon": 1}}}, False),
    ],
)
def test_the_review_lists_the_profiles_of_exactly_the_jobs_that_send_them(given, has_profiles):
    plan, _ = planned(PICTURES, **given)
    page = " ".join(as_text(review(subject(plan))).split())
    assert bool(plan.training.prediction_checks) == ("which stay in the model" in page) == has_profiles


def test_a_private_job_that_asks_for_profiles_is_refused():
    with pytest.raises(UnresolvableError, match=r"training\.predictionChecks"):
        planned(PICTURES, training=PRIVATE | {"predictionChecks": True})


def test_a_job_that_asks_for_profiles_gets_coarse_ones():
    plan, _ = planned(PICTURES, training={"predictionChecks": True})
    assert plan.training.coarse_profile


@pytest.mark.parametrize(
    ("allows", "asks", "reasons"), [(None, True, []), (False, False, []), (False, True, ["ProfilesNotAllowed"])]
)
def test_a_policy_can_refuse_profiles(allows, asks, reasons):
    plan, _ = planned(PICTURES, training={"predictionChecks": asks})
    assert [each.reason for each in violates_privacy(plan, Privacy(allow_profiles=allows))] == reasons


def test_a_trainer_sends_no_scan_profile_under_a_plan_of_0_5(study, tmp_path):
    plan = study.plan.model_copy(update={"training": study.plan.training.model_copy(update={"coarse_profile": None})})
    agent.run(plan, study.data, agent.create_model(plan, tmp_path), tmp_path / "s", [{"steps": 1}])
    assert np.array_equal(read_tensors(tmp_path / "s/1.safetensors")["scan_profile"], np.zeros(27_264))
