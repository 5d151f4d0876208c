"""A dataset and a state that an earlier release wrote, from the samples in `tests/stored`."""

import numpy as np
import pytest
from hack.dicom_files import save, write_rtstruct
from pydicom import dcmread
from pydicom.encaps import encapsulate
from tests.stored import frozen
from tests.unit.cli.importing.exports import INSIDE, LIVER, assert_labels, contents, draw, scans, write_study
from tests.unit.imaging.datasets.found import find_cases


def slices_in(folder):
    images = [dcmread(path) for path in folder.iterdir() if path.name != "drawing"]
    return sorted(images, key=lambda image: image.InstanceNumber)


@pytest.mark.parametrize("version", frozen.samples("import"))
def test_an_import_is_continued_with_its_stored_rules_and_pseudonyms(run, source, out, tmp_path, version):
    frozen.restore("import", version, tmp_path)
    (first,) = find_cases(out).cases
    write_study(source, 2, {"Leber": LIVER, "Lesion 2": INSIDE}, PatientID="id-1")

    text = run("--state", tmp_path / "old-state", "--workers=1")

    assert "2 labelled and 0 unlabelled cases of 1 patient" in text
    assert version == "0.2.0" or "1 unchanged" in text, "only cases of 0.2 are read again"
    assert first.name in {case.name for case in find_cases(out).cases}
    assert_labels(out, {number: {"liver": LIVER, "tumour": INSIDE} for number in (1, 2)})


def test_a_mask_that_was_corrected_before_the_upgrade_stays(run, source, out, tmp_path):
    frozen.restore("changed-import", "0.4.0", tmp_path)
    studies = {number: slices_in(source / str(number)) for number in (1, 2)}
    corrected = min(out.glob("labelsTr/*"))
    draw(corrected, ~LIVER)
    before = corrected.read_bytes()
    for number, series in studies.items():
        write_rtstruct(source / f"{number}/drawing", series, {"Liver": INSIDE})

    assert "1 kept, 1 updated" in run("--state", tmp_path / "old-state", "--workers=1", code=1)
    assert corrected.read_bytes() == before


def test_an_import_by_0_2_is_continued_and_corrected_but_never_mixed_silently(run, source, out, tmp_path):
    # Study 2 is drawn through the pixels' centres, as by rt-utils. In 3 and 4, each slice has its own study or series.
    frozen.restore("changed-import", "0.2.0-misread", tmp_path)
    state = ("--state", tmp_path / "old-state")
    assert np.count_nonzero(scans(out)[2].labels) < LIVER.sum()
    names = {case.name for case in find_cases(out).cases}

    write_study(tmp_path / "later", 5, {"Liver": LIVER}, PatientID="id-1")
    text = run(*state, source=tmp_path / "later")
    assert "note (12): a case is still as Fedward 0.2 read it" in text
    assert "3 labelled and 10 unlabelled cases of 4 patients" in text

    text = run(*state)
    assert "8 removed, 1 unchanged, 3 updated" in text
    assert "note (3): a case of Fedward 0.2 was read again" in text
    assert "still as Fedward 0.2" not in text
    assert_labels(out, {number: {"liver": LIVER} for number in (1, 2, 5)})
    assert names < {case.name for case in find_cases(out).cases}
    assert "4 unchanged" in run(*state)


def test_a_case_of_0_2_keeps_its_pseudonym_and_outlives_a_series_that_fails(run, source, out, tmp_path):
    # The patient of study 1 has no ID, and a name in UTF-8 that is declared as Latin-1. Study 2 is compressed.
    frozen.restore("changed-import", "0.2.0-unusual", tmp_path)
    undecodable = slices_in(source / "2")[0]
    extended = slices_in(source / "3")[-1]
    before = contents(out)

    undecodable.PixelData = encapsulate([bytes(80)])
    save(undecodable)
    extended.update({"SOPInstanceUID": "1.2.3", "InstanceNumber": 9, "ImagePositionPatient": [7, -3, 64]})
    save(extended, source / "3/after a gap")
    text = run("--state", tmp_path / "old-state", code=1)
    assert contents(out) == before
    assert "note (2): a case is still as Fedward 0.2 read it" in text
    run("--state", tmp_path / "old-state", code=1)
    assert contents(out) == before
