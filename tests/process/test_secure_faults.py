"""Jobs with the default secure aggregation, under faults that a plain job survives."""

import json
import os
import shutil
import signal
import threading
from pathlib import Path

import numpy as np
import pytest
from hack.processes import children
from PIL import Image
from safetensors.numpy import load_file
from tests.process import weighed_program
from tests.process.stored_files import undocumented_in_run
from tests.process.toy_federation import SITE, config_map

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local
from fedward_cli.terminal.view import View
from fedward_server.models import Models

pytestmark = pytest.mark.process

PROGRAM = Path(weighed_program.__file__)
JOB = """
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata: {name: weighed}
spec:
  model: {script: {configMap: code, entry: weighed_program.py}}
  data: {dataset: brats}
  sites: {names: %s}
  rounds: %s
"""
THREE = {site: {} for site in "abc"}
FOUR = {site: {} for site in "abcd"}
THIRDS = [1 / 3] * 3
QUARTERS = [1 / 4] * 4


class InRound(View):
    """Calls a function once, when a round is open."""

    def __init__(self, number, action):
        self._number = number
        self._action = action

    def show(self, progress):
        if progress.round == self._number and self._action:
            self._action()
            self._action = None


class Study:
    """A job of the weighed program. `sites` has each site's settings for it."""

    def __init__(self, folder, sites, **rounds):
        self._folder = folder
        self.out = Folder(folder / "out")
        text = JOB % (json.dumps(list(sites)), json.dumps(rounds)) + config_map(PROGRAM)
        for site, settings in sites.items():
            (folder / site).mkdir()
            (folder / f"{site}.json").write_text(json.dumps(settings))
            text += SITE % (site, site, folder / site)
        (folder / "job.yaml").write_text(text)

    def run(self, view=None, stop=None):
        return run_local(load_job(self._folder / "job.yaml"), self.out.out, view=view, stop=stop)

    def complete(self, view=None):
        result = self.run(view)
        assert result.state == "Completed", result.failure
        assert self.out.read_plan().aggregation.is_secure
        return result

    def stop_in_round(self, number):
        """Run until this round is open, and return the model that it begins with."""
        pause = self._folder / f"pause-a-{number}"
        pause.touch()
        stop = threading.Event()
        result = self.run(InRound(number, stop.set), stop)
        assert result.state == "Stopped", result.failure
        pause.unlink()
        return load_file(Models(self.out.aggregator / "models").path(number - 1))

    def take_snapshot(self):
        shutil.copytree(self.out.aggregator, self._folder / "snapshot")

    def restore(self):
        shutil.rmtree(self.out.aggregator)
        shutil.copytree(self._folder / "snapshot", self.out.aggregator)

    def check_shares(self, *rounds):
        """Check each site's share in each round of the final model, and that no exploded update is in it."""
        model = load_file(self.out.out / "model.safetensors")
        np.testing.assert_allclose(model["shares"] / weighed_program.MARK, rounds, atol=1e-3)
        assert np.abs(model["weights"]).max() < 1


def write_scans_without_findings(folder):
    drawn = np.random.default_rng(0)
    (folder / "dataset.json").write_text('{"labels": {"background": 0, "lesion": 1}}')
    for kind, brightest in (("images", 255), ("masks", 0)):
        (folder / kind).mkdir()
        for number in range(20):
            Image.fromarray(drawn.integers(0, brightest + 1, (32, 32), "u1")).save(folder / f"{kind}/{number}.png")


def sites_with(reason, result):
    return [problem.site for problem in result.problems if problem.reason == reason]


@pytest.mark.parametrize("number", [1, pytest.param(2, marks=pytest.mark.thorough)])
def test_an_exploded_update_at_one_of_four_sites_is_left_out_and_named(tmp_path, number):
    study = Study(tmp_path, FOUR, count=3)
    (tmp_path / f"explode-c-{number}").touch()

    result = study.complete()

    shares = [QUARTERS] * 3
    shares[number - 1] = [1 / 3, 1 / 3, 0, 1 / 3]
    study.check_shares(*shares)
    assert sites_with("UpdateRefused", result) == ["c"]


@pytest.mark.thorough
def test_an_exploded_update_at_one_of_three_sites_costs_only_its_round(tmp_path):
    study = Study(tmp_path, THREE, count=3)
    (tmp_path / "explode-c-2").touch()

    result = study.complete()

    study.check_shares(THIRDS, [0, 0, 0], THIRDS)
    assert sites_with("UpdateRefused", result) == ["c"]


@pytest.mark.thorough
def test_a_lasting_explosion_at_one_of_three_sites_stops_it_until_it_is_repaired(tmp_path):
    study = Study(tmp_path, THREE, count=3)
    faults = [tmp_path / f"explode-c-{number}" for number in (2, 3)]
    for fault in faults:
        fault.touch()

    result = study.run()

    assert (result.state, result.failure.reason) == ("Failed", "QuorumLost")
    assert sites_with("TrainingFailed", result) == ["c"]

    for fault in faults:
        fault.unlink()
    study.complete()

    study.check_shares(THIRDS, [0, 0, 0], THIRDS)


@pytest.mark.thorough
def test_the_long_update_of_a_site_with_200_times_the_steps_counts(tmp_path):
    small = {"cases": 20, "steps": 1, "rate": 0.004}
    study = Study(tmp_path, {"a": {"cases": 4000, "steps": 200, "rate": 0.8}, "b": small, "c": small}, count=2)

    study.complete()

    shares = np.array([4000, 20, 20]) / 4040
    study.check_shares(shares, shares)


@pytest.mark.thorough
def test_a_job_goes_on_from_a_snapshot_of_the_hub_that_is_two_rounds_old(tmp_path):
    study = Study(tmp_path, THREE, count=4)
    study.stop_in_round(2)
    study.take_snapshot()
    study.stop_in_round(4)
    study.restore()

    study.complete()

    study.check_shares(*[THIRDS] * 4)


@pytest.mark.extended
def test_a_restored_hub_gets_the_same_sum_again_although_a_site_has_no_findings(tmp_path):
    study = Study(tmp_path, {"a": {"cases": 30}, "b": {"cases": 50}, "c": {"cases": 60}}, count=2)
    write_scans_without_findings(tmp_path / "c")
    study.stop_in_round(1)
    study.take_snapshot()
    first = study.stop_in_round(2)
    study.restore()

    second = study.stop_in_round(2)

    assert first["shares"][0, 2] / weighed_program.MARK == pytest.approx(1 / 8, abs=1e-3)
    np.testing.assert_equal(second, first)


@pytest.mark.thorough
def test_a_site_without_findings_keeps_its_eighth_if_a_large_site_misses_the_deadline(tmp_path):
    sites = {"a": {}, "b": {}, "c": {"cases": 200}, "d": {"cases": 1000}}
    study = Study(tmp_path, sites, count=1, quorum=3, deadline="10s", grace="1s")
    write_scans_without_findings(tmp_path / "c")
    (tmp_path / "pause-d-1").touch()

    study.complete()

    study.check_shares([7 / 16, 7 / 16, 1 / 8, 0])


@pytest.mark.linux
def test_a_site_whose_gateway_loses_its_volume_misses_no_round(tmp_path):
    study = Study(tmp_path, FOUR, count=3, quorum=3, grace="1m")
    volume = study.out.gateway("c")
    pause = tmp_path / "pause-c-2"
    pause.touch()

    def lose_volume():
        (gateway,) = (pid for pid in children(os.getpid()) if str(volume) in Path(f"/proc/{pid}/cmdline").read_text())
        os.kill(gateway, signal.SIGKILL)
        volume.rename(tmp_path / "lost")
        pause.unlink()

    study.complete(InRound(2, lose_volume))

    study.check_shares(*[QUARTERS] * 3)
    assert undocumented_in_run(study.out, "c", "Patient") == []
