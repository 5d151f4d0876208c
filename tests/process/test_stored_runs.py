"""Today's code finishes the runs and comparisons in `tests/stored`. These tests need this folder's fork servers."""

import hashlib
import json

import numpy as np
import pytest
from tests.process.in_process import fedward
from tests.process.scan_profiles import profile_values, write_lesions
from tests.process.threshold_study import cases_of, rows_of
from tests.stored import frozen, runs
from tests.unit.imaging.segmentation.factories import published

from fedward_cli.folders.run import Folder
from fedward_cli.records import read_closed, read_result
from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol.pretrained import MOBILENET_V3
from fedward_protocol.tensors import Layout, read_tensors

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

STOPPED = [name for name in frozen.samples("run") if name.endswith("-stopped")]
JOB = ("run", "job.yaml", "--out=out")


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch, segmentation_server):
    monkeypatch.chdir(tmp_path)


def mostly_thorough(names, *in_ci):
    return [pytest.param(name, marks=() if name in in_ci else pytest.mark.thorough) for name in names]


def finish(out, *command):
    """Give the command, check that it has built on all that was stored, and return the result."""
    closed = read_closed(out)
    logged = verify(out / "audit/north")

    fedward(*command)

    result = read_result(out)
    assert result.state == "Completed"
    assert read_closed(out)[: len(closed)] == closed
    assert [each.round for each in read_closed(out)] == list(range(1, result.rounds_planned + 1))
    continued = verify(out / "audit/north", logged.head)
    assert continued.is_intact
    assert continued.records > logged.records
    return result


@pytest.mark.parametrize("name", mostly_thorough(STOPPED, STOPPED[0], "0.3.0-stopped", STOPPED[-1]))
def test_a_stopped_run_ends_as_it_did_under_its_own_release(name, tmp_path):
    out = runs.restore("run", name, tmp_path)
    plan = Folder(out).plan.read_bytes()
    then = frozen.expected(tmp_path)
    (site,) = then["sites"]

    result = finish(out, *JOB)

    assert (result.attempt, result.rounds_done) == (2, then["roundsDone"])
    assert result.plan_digest == hashlib.sha256(plan).hexdigest() == then["planDigest"]
    assert result.sites[0].spent_epsilon == pytest.approx(site["spentEpsilon"], rel=0.01)
    assert result.sites[0].training_cases == site["trainingCases"]
    assert result.metrics["dice"] > then["metrics"]["dice"] - 0.1
    labels = {each["region"]: each["value"] for each in json.loads((out / "labels.json").read_text())}
    assert labels == ({"wt": 2, "tc": 1, "et": 3} if name == "0.0-early-stopped" else {"spleen": 3, "liver": 7})


@pytest.mark.parametrize("release", mostly_thorough(["0.2.0", "0.8.0", "0.12.0"], "0.2.0"))
def test_a_finished_run_takes_more_rounds_and_keeps_what_it_has_spent(release, tmp_path):
    out = runs.restore("run", release, tmp_path)
    before = read_result(out)

    after = finish(out, *JOB, f"--rounds={before.rounds_done + 1}")

    assert after.rounds_done == before.rounds_done + 1
    assert after.sites[0].spent_epsilon > before.sites[0].spent_epsilon > 0


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["0.9.0-tied", "0.10.0-tied", "0.11.0-fedbn", "0.12.0-fedbn"])
def test_more_rounds_keep_tied_tensors_tied_and_a_sites_layers_its_own(name, tmp_path):
    folder = Folder(runs.restore("weights", name, tmp_path))
    first = Layout.read(folder.initial)

    result = finish(folder.out, *frozen.expected(tmp_path)["command"], "--rounds=3")

    assert result.metrics["dice_liver"] > 0.9
    assert Layout.read(folder.aggregator / "models/00003.safetensors").metadata == first.metadata
    tensors = read_tensors(folder.model)
    if name.endswith("tied"):
        assert np.array_equal(
            *(tensors[f"{each}.conv1.conv.weight"] for each in ("input_block", "skip_layers.downsample"))
        )
    else:
        assert np.array_equal(tensors["model.0.adn.N.weight"], read_tensors(folder.initial)["model.0.adn.N.weight"])


@pytest.mark.parametrize(("name", "is_secure"), [("0.8.0-secure", True), ("0.12.0-plain", False)])
def test_a_stopped_run_of_three_unequal_sites_keeps_its_aggregation(name, is_secure, tmp_path):
    out = runs.restore("run-of-folders", name, tmp_path)

    result = finish(out, *frozen.expected(tmp_path)["command"])

    assert result.network.is_secure == is_secure
    assert [site.rounds for site in result.sites] == [3, 3, 3]


def test_noisy_scores_and_subgroups_stay_the_same_and_stay_spent(tmp_path):
    folder = Folder(runs.restore("run-of-folders", "0.4.0-noisy", tmp_path))
    runs.keep_data_unchanged(folder.out)
    command = frozen.expected(tmp_path)["command"]
    written = runs.stored_result(folder.out)
    logged = verify(folder.audit("north"))

    fedward(*command, "--rounds=3", code=2)
    fedward(*command)

    result = read_result(folder.out)
    assert (result.state, result.attempt, result.network.score_loss.epsilon) == ("Completed", 1, 100)
    for name in ("scores", "subgroups"):
        stored = [(each["value"], each["low"], each["high"], True) for each in written[name]]
        assert [(each.value, each.low, each.high, each.has_noise) for each in getattr(result, name)] == stored
    assert Ledger(folder.gateway("north") / "ledger.db").reported(folder.read_plan().data.dataset) == 100
    assert verify(folder.audit("north")) == logged, "nothing left again"
    periods = Summary(read_records(folder.audit("north"))).periods
    assert sum(each.scores for each in periods) > sum(each.scores_without_noise for each in periods) == 0


@pytest.mark.thorough
@pytest.mark.parametrize(("release", "cases"), [("0.5.0", 66), ("0.6.0", 24)])
def test_more_rounds_keep_a_coarse_profile_and_send_no_covariance(release, cases, tmp_path):
    published(MOBILENET_V3)
    folder = Folder(runs.restore("profiled-model", release, tmp_path))
    write_lesions(tmp_path / "data", cases)

    finish(folder.out, *JOB, "--rounds=3")

    updates = [each for each in read_records(folder.audit("north")) if each["event"] == "update"]
    values = profile_values(folder.bundle / "models/model.safetensors")
    if release == "0.5.0":
        assert len(updates) == 3
        assert profile_values(max(folder.aggregator.glob("models/0000?.safetensors"))) == 0
        assert values <= 468
    else:
        assert 0 < values <= 468


@pytest.mark.parametrize("name", mostly_thorough(frozen.samples("comparison"), "0.7.0", "0.12.0"))
def test_a_comparison_keeps_its_scores_and_the_missing_trainings_get_the_same_test_cases(name, tmp_path):
    out = runs.restore("comparison", name, tmp_path)
    runs.keep_data_unchanged(out)
    if name != "0.12.0":  # earlier digests of a pool cover its paths, which the restoring has changed
        for digest in out.glob("runs/pooled-*/run/data-digests/pooled"):
            digest.unlink()
    then = frozen.expected(tmp_path)

    fedward(*then["command"])

    scores = {row["variant"]: float(row["value"]) for row in rows_of(out / "scores.csv") if not row["site"]}
    assert (len(then["scores"]), len(scores)) == (2, 4)
    assert {variant: scores[variant] for variant in then["scores"]} == pytest.approx(then["scores"])
    tested = cases_of(out / "runs/federated-seed-0", "test")
    assert tested
    for variant in scores:
        assert read_result(out / f"runs/{variant}-seed-0").attempt == 1
        assert cases_of(out / f"runs/{variant}-seed-0", "test") == tested
