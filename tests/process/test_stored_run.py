"""The folder of a run of an earlier release, with its journal, ledger, audit log and kept model, opens today."""

import subprocess

import pytest
from tests import releases
from tests.process.toy_federation import documents

from fedward_cli.records import read_closed, read_result
from fedward_node.gateway.audit import verify

pytestmark = [pytest.mark.process, pytest.mark.extended]

SETTINGS = ("sites.names=[south]", "privacy.filters=[{name: gaussianNoise, maxNorm: 1, multiplier: 20}]")


def fedward(*arguments, release=None):
    environment = releases.environment(release) if release else None
    done = subprocess.run([*releases.FEDWARD, *arguments], env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("version", ["0.2.0", "0.3.0"])
def test_it_is_reported_hands_out_its_model_and_takes_more_rounds(tmp_path, version):
    out = tmp_path / "out"
    job = documents(tmp_path).path
    job.write_text(job.read_text() + "  keepModels: 1\n")  # the file ends with the policy of south
    run = ("run", job, *(f"--set={each}" for each in SETTINGS), "--out", out)
    fedward(*run, "--rounds=2", release=releases.VERSIONS[version])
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
