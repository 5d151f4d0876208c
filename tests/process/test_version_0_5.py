"""A run of version 0.5.0, with its scan profile, its check of labels, a kept model and an erasure."""

import shutil

import pytest
from tests import releases
from tests.kept import kept_folder
from tests.process.in_process import fedward
from tests.process.scan_profiles import JOB, profile_values
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.new_scans import UNFAMILIAR, save, write_new_scans
from tests.unit.imaging.classification.factories import draw
from tests.unit.imaging.segmentation.factories import published

from fedward_cli.folders.run import Folder
from fedward_cli.records import read_result
from fedward_cli.report.label_check import write_page
from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_protocol.label_check.findings import findings_path
from fedward_protocol.pretrained import MOBILENET_V3

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended, pytest.mark.thorough]


@pytest.fixture(scope="module")
def kept():
    with kept_folder(__name__) as folder:
        yield folder


@pytest.fixture(scope="module")
def root(kept):
    """The site has over 50 training scans, from which on that version sent their covariance."""
    published(MOBILENET_V3)
    root = kept.path
    for number in range(66):
        picture = draw(number, "benign", "round")
        save(root / f"data/imagesTr/case{number:02}_0000.png", picture)
        save(root / f"data/labelsTr/case{number:02}.png", picture > 120)
    models.declare(root / "data", ["image"], {"lesion": 1})
    (root / "data/split.json").unlink()
    write_new_scans(root / "scans")
    (root / "job.yaml").write_text(JOB)
    kept.once(releases.run_command, "0.5.0", "run", root / "job.yaml", "--out", root / "out")
    fedward("models", "get", "lesions", "--from", root / "out/run/gateways/north", "--out", root / "kept")
    return root


@pytest.mark.parametrize("source", ["out", "out/bundle", "kept"])
def test_the_model_warns_of_its_covariance_and_a_stripped_copy_predicts_the_same(root, tmp_path, source):
    fedward("models", "strip", root / source, "--out", tmp_path / "copy")

    assert "models strip" in fedward("predict", root / source, root / "scans", "--out", tmp_path / "then")
    assert "models strip" not in fedward("predict", tmp_path / "copy", root / "scans", "--out", tmp_path / "now")

    (copied,) = (tmp_path / "copy").rglob("model.safetensors")
    assert profile_values(copied) <= 468 < profile_values(root / "out/model.safetensors")
    assert (tmp_path / "now/usual.png").read_bytes() == (tmp_path / "then/usual.png").read_bytes()
    for results in ("then", "now"):
        noted = {row["case"]: UNFAMILIAR in row["note"] for row in models.table(tmp_path / results)}
        assert noted == {"stripes": True, "usual": False}
    fedward("models", "strip", root / source, "--out", tmp_path / "copy", code=2)


def test_the_check_of_labels_is_shown(root, tmp_path):
    folder = Folder(root / "out")
    page = write_page(findings_path(folder.trainer("north")), folder.read_plan(), "north", tmp_path)
    assert "lesions" in page.read_text()
    assert read_result(folder.out).sites[0].label_check is not None


@pytest.mark.usefixtures("segmentation_server")
def test_the_run_keeps_its_erasure_and_takes_more_rounds_without_the_covariance(root, tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_RECORD_FOLDER", str(tmp_path / "records"))  # other tests have checked these data
    folder = Folder(shutil.copytree(root / "out", tmp_path / "out"))
    releases.run_command("0.5.0", "audit", "patient", "case07", "--from", folder.out, "--erase")
    logged = verify(folder.audit("north"))
    assert "No copy" in fedward("audit", "patient", "case07", "--from", folder.out)

    fedward("run", root / "job.yaml", "--rounds=3", "--out", folder.out)

    assert verify(folder.audit("north"), logged.head).is_intact
    updates = [each for each in read_records(folder.audit("north")) if each["event"] == "update"]
    assert [each["facts"]["filters"] for each in updates] == [[], [], ["exclude"]]
    assert profile_values(max(folder.aggregator.glob("models/0000?.safetensors"))) == 0
    assert profile_values(folder.bundle / "models/model.safetensors") <= 468
