"""A dataset and a state that an earlier release wrote."""

import numpy as np
import pytest
from hack.dicom_files import decimals, save, write_rtstruct
from pydicom import uid
from pydicom.encaps import encapsulate
from tests import releases
from tests.unit.cli.importing.earlier_releases import import_with
from tests.unit.cli.importing.exports import INSIDE, LIVER, RULES, assert_labels, contents, draw, scans, write_study

from fedward_imaging.datasets.discovery.layouts import find_cases


def trace_through_centres(path, series):
    """Draw LIVER as rt-utils does."""
    drawing = write_rtstruct(path, series, {"Liver": LIVER})
    for contour, image in zip(drawing.ROIContourSequence[0].ContourSequence, series[1:4], strict=True):
        corners = np.array([(1, 2, 0), (6, 2, 0), (6, 6, 0), (1, 6, 0)]) * (-1.5, -2, 0) + image.ImagePositionPatient
        contour.update({"ContourData": decimals(corners), "NumberOfContourPoints": 4})
    save(drawing)


@pytest.mark.parametrize("version", releases.each_since("0.2.0"))
def test_an_import_is_continued_with_its_stored_rules_and_pseudonyms(run, source, out, tmp_path, version):
    write_study(source, 1, {"Leber": LIVER, "Lesion 1": INSIDE})
    (tmp_path / "rules.yaml").write_text(RULES)
    import_with(version, source, out, tmp_path / "old-state", "--rules", tmp_path / "rules.yaml")
    (first,) = find_cases(out).cases
    write_study(source, 2, {"Leber": LIVER, "Lesion 2": INSIDE}, PatientID="id-1")

    text = run("--state", tmp_path / "old-state", "--workers=1")

    assert "2 labelled and 0 unlabelled cases of 1 patient" in text
    assert version == "0.2.0" or "1 unchanged" in text, "only cases of 0.2 are read again"
    assert first.name in {case.name for case in find_cases(out).cases}
    assert_labels(out, {number: {"liver": LIVER, "tumour": INSIDE} for number in (1, 2)})


def test_a_mask_that_was_corrected_before_the_upgrade_stays(run, source, out, tmp_path):
    studies = {number: write_study(source, number, {"Liver": LIVER}) for number in (1, 2)}
    import_with("0.4.0", source, out, tmp_path / "old-state")
    corrected = min(out.glob("labelsTr/*"))
    draw(corrected, ~LIVER)
    before = corrected.read_bytes()
    for number, series in studies.items():
        write_rtstruct(source / f"{number}/drawing", series, {"Liver": INSIDE})

    assert "1 kept, 1 updated" in run("--state", tmp_path / "old-state", "--workers=1", code=1)
    assert corrected.read_bytes() == before


def test_an_import_by_0_2_is_continued_and_corrected_but_never_mixed_silently(run, source, out, tmp_path):
    write_study(source, 1, {"Liver": LIVER})
    trace_through_centres(source / "2/drawing", write_study(source, 2))
    write_study(source, 3, StudyInstanceUID=lambda index: f"1.2.{index}")
    write_study(source, 4, SeriesInstanceUID=lambda index: f"1.3.{index}")
    state = ("--state", tmp_path / "old-state")
    import_with("0.2.0", source, out, tmp_path / "old-state")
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
    in_utf8 = {"SpecificCharacterSet": "ISO_IR 100", "PatientName": "Zäh^Jörg".encode().decode("latin-1")}
    write_study(source, 1, {"Liver": LIVER}, PatientID="", **in_utf8)
    undecodable = write_study(source, 2, {"Liver": LIVER})[0]
    undecodable.compress(uid.RLELossless, generate_instance_uid=False)
    save(undecodable)
    extended = write_study(source, 3, {"Liver": LIVER})[-1]
    import_with("0.2.0", source, out, tmp_path / "old-state")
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
