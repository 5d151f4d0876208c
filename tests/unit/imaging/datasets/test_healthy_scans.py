"""With "missingMasks": "empty", the declaration decides who is healthy, and not the folders."""

import pytest
from tests.unit.imaging.datasets.paired_files import lay_out
from tests.unit.imaging.datasets.sites import declare, nnunet
from typer.testing import CliRunner

from fedward_cli.main import app
from fedward_imaging.datasets import Selection, at_site
from fedward_imaging.datasets.opening import open_dataset
from fedward_protocol.reasons import Reason, RefusedError

ILL = range(10, 14)
HEALTHY = range(14, 18)


def healthy(root):
    return {each.name for each in open_dataset(root, Selection.for_check()).declared() if each.is_blank}


@pytest.mark.parametrize(
    ("masks", "fields"),
    [
        ("masks/P{n}.png", {}),
        ("masks/P{n}.png", {"scanPath": "images/{case}.png", "maskPath": "masks/{case}.png"}),
        ("masks/P{n}_roi.png", {"scanPath": "images/{case}.png", "maskPath": "masks/{case}_roi.png"}),
    ],
)
def test_a_mask_without_a_scan_stops_the_site(tmp_path, masks, fields):
    lay_out(tmp_path, "images/P{n}.png", masks, ILL)
    lay_out(tmp_path, "images/P{n}.png", "", HEALTHY)
    declare(tmp_path, missingMasks="empty", **fields)
    assert healthy(tmp_path) == {"P14", "P15", "P16", "P17"}

    mask = tmp_path / masks.format(n=11)
    renamed = mask.rename(mask.with_stem(f"{mask.stem} (1)"))
    with pytest.raises(RefusedError) as refused:
        healthy(tmp_path)
    assert refused.value.reason is Reason.LABEL_MISSING
    assert renamed.name in at_site(refused.value).cause
    assert "P11" not in refused.value.detail


def test_a_mask_without_a_scan_in_the_folders_of_nnunet_stops_the_site(tmp_path):
    nnunet(tmp_path, missingMasks="empty")
    mask = min((tmp_path / "labelsTr").iterdir())
    mask.rename(mask.with_name(f"old_{mask.name}"))
    with pytest.raises(RefusedError, match="named after no scan"):
        healthy(tmp_path)


@pytest.mark.parametrize(
    ("folder", "are_cases"),
    [
        ("images/No_lesion", True),
        ("normal", True),
        ("imagesTs", False),
        ("val/images", False),
        ("images/unlabelled", False),
        ("images/withdrawn", False),
    ],
)
def test_healthy_scans_may_lie_in_their_own_folder(tmp_path, folder, are_cases):
    lay_out(tmp_path, "images/Lesion/P{n}.png", "masks/Lesion/P{n}.png", ILL)
    lay_out(tmp_path, folder + "/P{n}.png", "", HEALTHY)
    declare(tmp_path, missingMasks="empty")
    assert healthy(tmp_path) == ({"P14", "P15", "P16", "P17"} if are_cases else set())


def test_the_check_shows_no_patterns_that_would_lose_the_healthy_scans(tmp_path):
    lay_out(tmp_path, "images/Lesion/P{n}.png", "masks/Lesion/P{n}.png", ILL)
    lay_out(tmp_path, "images/No_lesion/P{n}.png", "", HEALTHY)
    assert "scanPath" in CliRunner().invoke(app, ["data", "check", str(tmp_path)]).stdout.partition("example")[0]
    declare(tmp_path, missingMasks="empty")
    shown = CliRunner().invoke(app, ["data", "check", str(tmp_path)]).stdout
    assert "8 usable" in shown
    assert "scanPath" not in shown
