"""The folder of a run of an earlier release, with its journal, ledger, audit log and kept model, opens today."""

import json

import pytest
from tests import releases
from tests.process.in_process import fedward
from tests.process.toy_federation import documents
from tests.unit.cli.scans import write_site

from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.records import read_closed, read_result
from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_server.export import reading

pytestmark = [pytest.mark.process, pytest.mark.extended]

SETTINGS = ("sites.names=[south]", "privacy.filters=[{name: gaussianNoise, maxNorm: 1, multiplier: 20}]")
NOISY = (
    "model.network={name: UNet, args: {channels: [4, 8], strides: [2]}}",
    "training={patch: [16, 16, 16], localSteps: 1}",
    "data.testFraction=0.5",
    "evaluation={noise: {epsilon: 100}, subgroups: {sex: [female, male]}}",
)


@pytest.mark.parametrize("version", releases.each_since("0.2.0"))
def test_it_is_reported_hands_out_its_model_and_takes_more_rounds(tmp_path, version):
    out = tmp_path / "out"
    job = documents(tmp_path).path
    job.write_text(job.read_text() + "  keepModels: 1\n")  # the file ends with the policy of south
    run = ("run", job, *(f"--set={each}" for each in SETTINGS), "--out", out)
    releases.run_command(version, *run, "--rounds=2")
    before, rounds, logged = read_result(out), read_closed(out), verify(out / "audit/south")
    assert (before.score is None) == (version == "0.2.0"), "the release wrote it"

    fedward("report", out)
    fedward("models", "get", "toy", "--from", out / "run/gateways/south", "--out", tmp_path / "kept")
    assert (tmp_path / "kept/model.safetensors").read_bytes() == (out / "model.safetensors").read_bytes()

    fedward(*run, "--rounds=3")

    after = read_result(out)
    assert (after.state, after.rounds_done) == ("Completed", 3)
    assert read_closed(out)[:2] == rounds
    assert after.sites[0].spent_epsilon > before.sites[0].spent_epsilon > 0, "the ledger keeps what was spent"
    continued = verify(out / "audit/south", logged.head)
    assert continued.is_intact
    assert continued.records > logged.records


def write_site_with_subgroups(folder):
    names = [f"patient{number}" for number in range(24)]
    option = write_site(folder, names)
    rows = [f"{name},{('female', 'male')[number % 2]}" for number, name in enumerate(names)]
    (folder / "participants.csv").write_text("\n".join(["case,sex", *rows]))
    return option


def values(scores):
    return {(each.split, each.metric, each.label, getattr(each, "subgroup", "")): each.value for each in scores}


@pytest.mark.torch
@pytest.mark.thorough
def test_noisy_scores_and_subgroups_of_version_0_4_stay_the_same_and_stay_spent(kept):
    folder = Folder(kept.path / "out")
    site = write_site_with_subgroups(kept.path / "north")
    run = ("run", site, *(f"--set={each}" for each in NOISY), "--out", folder.out)
    kept.once(releases.run_command, "0.4.0", *run, "--rounds=2")
    written = json.loads((folder.out / "result.json").read_text())
    logged = verify(folder.audit("north"))

    fedward(*run, "--rounds=3", code=2)
    fedward(*run, "--rounds=2")

    result = read_result(folder.out)
    assert (result.state, result.attempt, result.network.score_loss.epsilon) == ("Completed", 1, 100)
    assert [each.subgroup for each in result.subgroups] == ["female", "male"]
    for name in ("scores", "subgroups"):
        stored = [(each["value"], each["low"], each["high"], True) for each in written[name]]
        assert [(each.value, each.low, each.high, each.has_noise) for each in getattr(result, name)] == stored
    plan = folder.read_plan()
    assert plan.canonical() == folder.plan.read_bytes()
    assert Ledger(folder.gateway("north") / "ledger.db").reported(plan.data.dataset) == 100
    assert verify(folder.audit("north")) == logged, "nothing left again"
    periods = Summary(read_records(folder.audit("north"))).periods
    assert sum(each.scores for each in periods) > sum(each.scores_without_noise for each in periods) == 0

    # A hub has only the journal, from which `fedward report` computes the scores of a cluster's job.
    fetched = Folder(kept.path / "fetched")
    fetched.make()
    fetched.plan.write_bytes(folder.plan.read_bytes())
    with reading(folder.aggregator, plan) as left:
        write_ended_job(fetched, 1, None, Ending("Completed", result.finished_at), left.history, left.model)
    again = read_result(fetched.out)
    assert values(again.scores) == pytest.approx(values(result.scores))
    assert values(again.subgroups) == pytest.approx(values(result.subgroups))
