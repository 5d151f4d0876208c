"""What version 0.6.0 began to store: coarse scan profiles, private heads, and archives of the audit log."""

import shutil

import pytest
from tests import releases
from tests.process.in_process import fedward
from tests.process.scan_profiles import JOB, profile_values
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.new_scans import UNFAMILIAR, save, write_new_scans
from tests.unit.imaging.classification.factories import draw
from tests.unit.imaging.segmentation.factories import published
from tests.unit.node.gateway.integrity.pods import Pod

from fedward_cli.folders.run import Folder
from fedward_cli.records import read_result
from fedward_node.gateway.audit_log.audit import verify
from fedward_protocol.pretrained import DINOV2_SMALL, MOBILENET_V3

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended, pytest.mark.thorough]

UNFAMILIAR_IN_0_6 = "unlike those that trained"
PRIVATE_HEAD = (
    "model.network={name: DINOv2Probe, pretrained: facebook/dinov2-small}",
    "training={patch: [32, 32], differentialPrivacy: {targetEpsilon: 8}}",
)
ARCHIVING = """
import sys
from tests.unit.node.gateway.test_restoring import *
from pathlib import Path

folder, now = Path(sys.argv[1]), datetime.now(UTC)
Authority.create(FEDERATION, now).issue(Identity(FEDERATION, "site", SITE), [], now, DAY).write(folder / "tls")
pod = Pod(folder)
pod.restart()
pod.spend("first", 3)
pod.archive("archive")
pod.spend("second", 4)
pod.log.close()
"""


def train_and_predict(kept, *settings):
    """Let the release train into `out` and predict into `then`, and return the arguments of its run."""
    root = kept.path
    for number in range(24):
        picture = draw(number, "benign", "round")
        save(root / f"data/imagesTr/case{number:02}_0000.png", picture)
        save(root / f"data/labelsTr/case{number:02}.png", picture > 120)
    models.declare(root / "data", ["image"], {"lesion": 1})
    (root / "data/split.json").unlink()
    write_new_scans(root / "scans")
    (root / "job.yaml").write_text(JOB)
    run = ("run", root / "job.yaml", *(f"--set={each}" for each in settings), "--out", root / "out")
    kept.once(releases.run_command, "0.6.0", *run)
    kept.once(releases.run_command, "0.6.0", "predict", root / "out", root / "scans", "--out", root / "then")
    return run


def check_predictions_are_the_same(root):
    fedward("models", "get", "lesions", "--from", root / "out/run/gateways/north", "--out", root / "kept")
    for source in ("out", "out/bundle", "kept"):
        fedward("predict", root / source, root / "scans", "--out", root / "now")
        assert (root / "now/usual.png").read_bytes() == (root / "then/usual.png").read_bytes()
        assert unfamiliar(root / "now", UNFAMILIAR) == unfamiliar(root / "then", UNFAMILIAR_IN_0_6)
        shutil.rmtree(root / "now")


def unfamiliar(results, note):
    return [row["case"] for row in models.table(results) if note in row.get("note", "")]


@pytest.mark.usefixtures("segmentation_server")
def test_a_model_with_a_coarse_profile_notes_the_same_scans_and_takes_more_rounds(kept):
    published(MOBILENET_V3)
    run = train_and_predict(kept)
    assert unfamiliar(kept.path / "then", UNFAMILIAR_IN_0_6) == ["stripes"]
    check_predictions_are_the_same(kept.path)
    folder = Folder(kept.path / "out")
    logged = verify(folder.audit("north"))

    fedward(*run, "--rounds=3")

    assert read_result(folder.out).rounds_done == 3
    assert verify(folder.audit("north"), logged.head).is_intact
    assert profile_values(folder.bundle / "models/model.safetensors") > 0


def test_a_private_head_predicts_the_same_and_keeps_its_epsilon(kept):
    published(DINOV2_SMALL)
    train_and_predict(kept, *PRIVATE_HEAD)
    check_predictions_are_the_same(kept.path)

    fedward("report", kept.path / "out")

    assert "ε = 8" in (kept.path / "out/report.html").read_text("utf-8")


def test_an_archive_of_the_audit_log_restores_a_lost_ledger(tmp_path):
    releases.run_python("0.6.0", ARCHIVING, tmp_path)
    pod = Pod(tmp_path)
    assert (pod.restart(), pod.spent()) == (None, 7)
    pod.put_back("state")
    assert pod.restart() is not None

    pod.settle(tmp_path / "archive")

    assert (pod.log.obstacle, pod.spent()) == (None, 7)
    pod.log.close()
