"""With "missingMasks": "empty", a guess takes only scans like the annotated ones for healthy."""

import hashlib
import json
import uuid

import pytest
from tests.unit.imaging.datasets.paired_files import lay_out
from tests.unit.imaging.datasets.sites import declare, nnunet

from fedward_imaging.datasets import Selection, UndescribedError, at_site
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


@pytest.mark.parametrize("folder", ["imagesTs", "val/images"])
def test_the_unlabelled_split_of_a_challenge_is_not_healthy(tmp_path, folder):
    lay_out(tmp_path, "images/Lesion/P{n}.png", "masks/Lesion/P{n}.png", ILL)
    lay_out(tmp_path, folder + "/P{n}.png", "", HEALTHY)
    declare(tmp_path, missingMasks="empty")
    assert healthy(tmp_path) == set()


def healthy_scans_of_offers(root):
    """Return the files that each offered description takes for healthy scans."""
    declare(root, missingMasks="empty")
    with pytest.raises(UndescribedError) as refused:
        healthy(root)
    offered = []
    for choice in refused.value.choices:
        (root / "dataset.json").write_text(json.dumps(choice.fields))
        cases = open_dataset(root, Selection.for_check()).declared()
        assert sum(bool(case.label) for case in cases) == len(ILL)
        offered.append({case.files[0].relative_to(root).as_posix() for case in cases if case.is_blank})
    return offered


@pytest.mark.parametrize(
    ("scans", "masks", "others"),
    [
        ("images/Lesion/P{n}.png", "masks/Lesion/P{n}.png", "images/No_lesion/P{n}.png"),
        ("images/P{n}.png", "masks/P{n}.png", "normal/P{n}.png"),
        ("images/P{n}.png", "masks/P{n}.png", "images/unlabelled/P{n}.png"),
        ("tumour/t{n}.png", "tumour/t{n}_mask.png", "normal/n{n}.png"),
        ("images/cyst_{n}.png", "masks/cyst_{n}.png", "images/normal_{n}.png"),
    ],
)
def test_unlike_scans_stop_with_a_description_without_and_one_with_them(tmp_path, scans, masks, others):
    lay_out(lay_out(tmp_path, scans, masks, ILL), others, "", HEALTHY)
    assert healthy_scans_of_offers(tmp_path) == [set(), {others.format(n=n) for n in HEALTHY}]


def test_the_other_sequence_of_an_ill_patient_is_not_healthy(tmp_path):
    flair = "sub-{n}/anat/sub-{n}_acq-T2sel_FLAIR.nii.gz"
    scans = flair + "|sub-{n}/anat/sub-{n}_acq-iso08_T1w.nii.gz"
    lay_out(tmp_path, scans, flair.replace("FLAIR", "FLAIR_roi"), ILL, value=1)
    lay_out(tmp_path, scans, "", HEALTHY)
    assert healthy_scans_of_offers(tmp_path)[0] == {flair.format(n=n) for n in HEALTHY}


@pytest.mark.parametrize(("drawn", "other"), [("P{n}_b1000", "P{n}_b0"), ("P{n}_1", "P{n}_2")])
def test_a_sequence_that_differs_only_in_a_number_is_not_healthy(tmp_path, drawn, other):
    scans = f"images/{drawn}.png|images/{other}.png"
    lay_out(lay_out(tmp_path, scans, f"masks/{drawn}.png", ILL), scans, "", HEALTHY)
    assert healthy_scans_of_offers(tmp_path)[0] == {f"images/{drawn}.png".format(n=n) for n in HEALTHY}


def test_the_controls_are_offered_without_the_figures(tmp_path):
    lay_out(tmp_path, "images/P{n}.png", "masks/P{n}.png", ILL)
    lay_out(tmp_path, "normal/P{n}.png|docs/logo.png", "", HEALTHY)
    controls = {f"normal/P{n}.png" for n in HEALTHY}
    assert healthy_scans_of_offers(tmp_path) == [set(), controls, controls | {"docs/logo.png"}]


def test_a_figure_among_numbered_scans_is_not_healthy(tmp_path):
    lay_out(tmp_path, "images/{n}.png|images/logo.png", "masks/{n}.png", ILL)
    declare(tmp_path, missingMasks="empty")
    with pytest.raises(UndescribedError):
        healthy(tmp_path)


@pytest.mark.parametrize("name_of", [lambda text: text, lambda text: text[:10], lambda text: str(uuid.UUID(text))])
def test_scans_with_random_names_are_alike(tmp_path, name_of):
    names = {n: name_of(hashlib.sha256(bytes([n])).hexdigest()[:32]) for n in (*ILL, *HEALTHY)}
    for n, name in names.items():
        lay_out(tmp_path, f"images/{name}.png", f"masks/{name}.png" if n in ILL else "", [n])
    declare(tmp_path, missingMasks="empty")
    assert healthy(tmp_path) == {names[n] for n in HEALTHY}
