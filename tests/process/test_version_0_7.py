"""A comparison that version 0.7.0 or a later one began, with its pools and its copied sites, is finished today."""

import shutil

import pytest
from tests import releases
from tests.process.in_process import fedward
from tests.process.threshold_study import BRIGHTNESS, PROGRAM, cases_of, rows_of, write_hospital

from fedward_cli.records import read_result

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

OF_PROGRAM = ("--rounds=2", "--set=evaluation.metric=dice", "--set=training.optimizer.lr=0.6")
OF_NETWORK = ("--rounds=1", "--effort=quick", "--set=training.localSteps=10")


def given_sites(folder):
    sites = [write_hospital(folder / name, brightness) for name, brightness in BRIGHTNESS.items()]
    return [shutil.copy(PROGRAM, folder), *sites, *OF_PROGRAM]


def copied_sites(folder):
    write_hospital(folder / "all", 60, patients=20)
    return [folder / "all", "--sites=2", *OF_NETWORK]


def scores_of(out):
    return {row["variant"]: float(row["value"]) for row in rows_of(out / "scores.csv") if not row["site"]}


@pytest.mark.usefixtures("segmentation_server")
@pytest.mark.parametrize("write_sites", [given_sites, copied_sites])
@pytest.mark.parametrize("version", releases.newest_since("0.7.0"))
def test_its_trainings_keep_their_scores_and_the_missing_ones_get_the_same_test_cases(kept, write_sites, version):
    out = kept.path / "out"
    command = ("compare", *write_sites(kept.path), "--test-fraction=0.3", "--out", out)
    kept.once(releases.run_command, version, *command, "--only=federated,pooled")
    before = scores_of(out)

    fedward(*command)

    after = scores_of(out)
    assert (len(before), len(after)) == (2, 4)
    assert {name: after[name] for name in before} == pytest.approx(before)
    tested = cases_of(out / "runs/federated-seed-0", "test")
    assert tested
    for name in after:
        assert read_result(out / f"runs/{name}-seed-0").attempt == 1
        assert cases_of(out / f"runs/{name}-seed-0", "test") == tested
