"""A label lands only where it was drawn, and following the remedy of each refusal succeeds."""

import gzip
import re
import subprocess
from pathlib import Path

import nibabel
import numpy as np
import pytest
from hack.dicom_files import item, save, write_rtstruct, write_seg, write_series
from pydicom import dcmread, uid
from tests.unit.cli.importing.exports import (
    AFFINE,
    BESIDE,
    LIVER,
    RULES,
    assert_labels,
    same_study,
    scans,
    voxels,
    write_study,
)

TWO_CHANNELS = "channels: {T2: {description: t2%s}, ADC: {description: adc%s}}\n"
NOTHING = np.zeros_like(LIVER)


def write_mr(source, number, description, masks=None, **attributes):
    return write_study(source, number, masks, modality="MR", SeriesDescription=description, **attributes)


def write_phases(source, write=write_rtstruct, keyword="TriggerTime"):
    """Write two volumes of one series, with the liver drawn on the second."""
    first = write_mr(source, 1, "cine", SeriesInstanceUID="1.2.3", **{keyword: 1})
    write_study(
        source,
        2,
        {"Liver": LIVER},
        write,
        modality="MR",
        SeriesInstanceUID="1.2.3",
        **same_study(first),
        **{keyword: 300},
    )


@pytest.mark.parametrize("write", [write_rtstruct, write_seg])
def test_a_label_does_not_land_on_another_phase(run, source, out, write):
    write_phases(source, write)
    assert "select {timePoint: drawn}" in run(rules="channels: {MR: {select: {timePoint: 1}}}", code=1)
    assert not list(out.glob("labelsTr/*"))
    run(rules="channels: {MR: {select: {timePoint: drawn}}}")
    assert_labels(out, {2: {"liver": LIVER}})
    run(rules="channels: {MR: {select: {timePoint: 1}}}\ndrawnOn: frameOfReference")
    assert_labels(out, {1: {"liver": LIVER}})


@pytest.mark.parametrize("write", [write_rtstruct, write_seg])
def test_a_structure_on_two_phases_labels_the_selected_one_with_its_own_contours(run, source, out, write):
    write_phases(source, write)
    first = [dcmread(path) for path in sorted((source / "1").iterdir())]
    earlier = write(source / "2/earlier", first, {"Liver": BESIDE})
    drawing = dcmread(source / "2/drawing")
    if write is write_seg:
        frames = np.concatenate([drawing.pixel_array, earlier.pixel_array])
        drawing.PixelData = np.packbits(frames, bitorder="little").tobytes()
        drawing.NumberOfFrames = len(frames)
        drawing.PerFrameFunctionalGroupsSequence.extend(earlier.PerFrameFunctionalGroupsSequence)
    else:
        drawing.ROIContourSequence[0].ContourSequence.extend(earlier.ROIContourSequence[0].ContourSequence)
    save(drawing)
    (source / "2/earlier").unlink()
    rules = "channels: {MR: {select: {timePoint: %s}}}\nlabels: {liver: Liver}"
    assert "select one in the rules with timePoint: 1, 2" in run(rules=rules % "drawn", code=1)
    for phase, mask in ((1, BESIDE), (2, LIVER)):
        assert "only its contours on the selected one" in run(rules=rules % phase)
        assert_labels(out, {phase: {"liver": mask}})


def test_a_structure_on_two_series_imports_once_each_has_its_own_name(run, source, out):
    arterial = write_study(source, 1)
    venous = write_study(source, 2, **same_study(arterial))

    def export(masks):
        drawing = write_rtstruct(source / "drawing", arterial + venous, masks)
        [study] = drawing.ReferencedFrameOfReferenceSequence[0].RTReferencedStudySequence
        study.RTReferencedSeriesSequence.append(item(SeriesInstanceUID=venous[0].SeriesInstanceUID))
        save(drawing)

    export({"Liver": np.dstack([LIVER, BESIDE])})
    assert "under their own name" in run(rules="labels: {liver: [Liver, Leber]}", code=1)
    export({"Liver": np.dstack([LIVER, NOTHING]), "Leber": np.dstack([NOTHING, BESIDE])})
    run()
    assert_labels(out, {1: {"liver": LIVER}, 2: {"liver": BESIDE}})


def test_a_drawing_may_name_its_phase_only_in_its_list_of_images(run, source, out):
    write_phases(source)
    drawing = dcmread(source / "2/drawing")
    images = [contour.ContourImageSequence.pop() for contour in drawing.ROIContourSequence[0].ContourSequence]
    [study] = drawing.ReferencedFrameOfReferenceSequence[0].RTReferencedStudySequence
    study.RTReferencedSeriesSequence[0].ContourImageSequence = images
    save(drawing)
    assert "select {timePoint: drawn}" in run(rules="channels: {MR: {select: {timePoint: 1}}}", code=1)
    run(rules="channels: {MR: {select: {timePoint: drawn}}}")
    assert_labels(out, {2: {"liver": LIVER}})


def test_a_reference_to_a_whole_file_of_several_phases_does_not_mean_its_first(run, source, tmp_path):
    slices = write_mr(tmp_path, 1, "cine", SOPInstanceUID="1.2.3")
    write_rtstruct(source / "drawing", slices, {"Liver": LIVER})
    file = slices[0]
    file.NumberOfFrames = 2 * len(slices)
    file.PixelData = np.dstack([voxels(1), voxels(2)]).T.astype("<i2").tobytes()
    file.PerFrameFunctionalGroupsSequence = [
        item(
            PlanePositionSequence=[item(ImagePositionPatient=image.ImagePositionPatient)],
            FrameContentSequence=[item(TemporalPositionIndex=phase)],
        )
        for phase in (1, 2)
        for image in slices
    ]
    save(file, source / "cine")
    assert "does not say on which" in run(rules="channels: {MR: {select: {timePoint: 1}}}", code=1)


def test_a_label_serves_another_echo_of_the_same_pass(run, source, out):
    write_phases(source, keyword="EchoTime")
    assert "another volume" in run(rules="channels: {MR: {select: {echo: 1}}}")
    assert_labels(out, {1: {"liver": LIVER}})


def test_contours_that_name_no_phase_need_a_rule(run, source, out, tmp_path):
    shared = {"SeriesInstanceUID": "1.2.3"} | same_study(write_mr(tmp_path, 9, "lost", {"Liver": LIVER}))
    for number in (1, 2):
        write_mr(source, number, "cine", TriggerTime=number, **shared)
    (tmp_path / "9/drawing").rename(source / "drawing")
    rules = "channels: {MR: {select: {timePoint: 2}}}\n"
    assert "set drawnOn: frameOfReference" in run(rules=rules, code=1)
    run(rules=rules + "drawnOn: frameOfReference")
    assert_labels(out, {2: {"liver": LIVER}})


def test_a_lesion_on_a_repeated_series_does_not_become_background(run, source, out):
    shared = same_study(write_mr(source, 1, "t2", {"Lesion": BESIDE}, SeriesNumber=10, AcquisitionTime="0900"))
    write_mr(source, 2, "t2", {"Liver": LIVER}, SeriesNumber=9, AcquisitionTime="0930", **shared)
    write_mr(source, 3, "adc", SeriesNumber=12, **shared)
    write_mr(source, 4, "adc", SeriesNumber=3, **shared)
    labels = "labels: {liver: Liver, tumour: Lesion}\noptional: tumour\n"
    assert "add take: last" in run(rules=TWO_CHANNELS % ("", "") + labels, code=1)
    rules = TWO_CHANNELS % (", take: last", ", take: first") + labels
    assert "set drawnOn: frameOfReference" in run(rules=rules, code=1)
    run(rules=rules + "drawnOn: frameOfReference")
    assert_labels(out, {2: {"liver": LIVER, "tumour": BESIDE}})
    assert np.array_equal(scans(out)[2].image[1], voxels(4))


def test_each_offered_rule_chooses_among_drawings(run, source, out):
    t2 = write_mr(source, 1, "t2")
    adc = write_mr(source, 2, "adc", **same_study(t2))
    for series, mask, day, label in ((t2, LIVER, "20240601", "Draft"), (adc, BESIDE, "20240602", "Final")):
        drawing = write_rtstruct(source / label, series, {"Liver": mask})
        drawing.update({"StructureSetDate": day, "StructureSetLabel": label})
        save(drawing)
    rules = TWO_CHANNELS % ("", "")
    offered = re.findall(r"(prefer: \w+|repeated: \w+|drawings:)", run(rules=rules, code=1))
    assert offered == ["prefer: T2", "repeated: last", "drawings:", "repeated: union"]
    results = {"prefer: T2": LIVER, "repeated: last": BESIDE, "drawings: {description: draft}": LIVER}
    for rule, mask in (results | {"prefer: ADC": BESIDE, "repeated: first": LIVER}).items():
        run(rules=rules + rule)
        assert_labels(out, {1: {"liver": mask}})


@pytest.mark.parametrize("frame", [None, "1.2.3"])
def test_positions_within_a_study_can_be_trusted(run, source, out, frame):
    shared = same_study(write_mr(source, 1, "t2", {"Liver": LIVER})) | {"FrameOfReferenceUID": frame}
    ramp = np.tensordot([2, 20, 200], np.indices((7, 6, 3)), 1)
    write_series(source, ramp, AFFINE @ np.diag([2, 2, 2, 1]), "MR", SeriesDescription="adc", **shared)
    rules = TWO_CHANNELS % ("", "")
    text = run(rules=rules, code=1)
    assert "set trustPositions: true" in text
    assert "drawnOn" not in text
    run(rules=rules + "trustPositions: true")
    assert np.allclose(scans(out)[1].image[1], np.tensordot([1, 10, 100], np.indices(LIVER.shape), 1), atol=1e-3)


def test_a_drawing_whose_uids_are_all_stale_is_placed_within_its_study_on_request(run, source, out, tmp_path):
    lost = write_study(tmp_path, 9)
    write_rtstruct(source / "drawing", lost, {"Liver": LIVER})
    write_study(source, 1, **same_study(lost) | {"FrameOfReferenceUID": "1.2.3"})
    assert "set trustPositions: true" in run(code=1)
    run(rules="trustPositions: true")
    assert_labels(out, {1: {"liver": LIVER}})


def rename(path, name, character_set):
    """Put bytes of the length of "Lesion__" in its place."""
    content = path.read_bytes().replace(b"Lesion__", name.ljust(8))
    path.write_bytes(content.replace(b"ISO_IR 192", character_set.ljust(10)))


@pytest.mark.parametrize("declared", [b"", b"ISO_IR 100"])
def test_utf8_is_read_whatever_the_file_declares(run, source, out, declared):
    write_study(source, 1, {"Liver": LIVER, "Lesion__": BESIDE})
    rename(source / "1/drawing", "Läsion".encode(), declared)
    run(rules="labels: {liver: Liver, tumour: Läsion}\noptional: tumour")
    assert_labels(out, {1: {"liver": LIVER, "tumour": BESIDE}})


@pytest.mark.parametrize(
    ("name", "encoding", "declared"),
    [("Läsion", "latin-1", b"ISO_IR 192"), ("Очаг", "cp1251", b""), ("Lézňa", "iso8859-2", b""), ("病灶", "gbk", b"")],
)
def test_a_name_that_cannot_be_decoded_does_not_become_background(run, source, out, name, encoding, declared):
    write_study(source, 1, {"Liver": LIVER, "Lesion__": BESIDE})
    rename(source / "1/drawing", name.encode(encoding), declared)
    rules = "labels: {liver: Liver, tumour: [%s]}\noptional: tumour"
    shown = re.search(r'the name "(.*)" seems to be in another character set', run(rules=rules % name, code=1))[1]
    assert not list(out.glob("labelsTr/*"))
    run(rules=rules % f'"{shown}"')
    assert_labels(out, {1: {"liver": LIVER, "tumour": BESIDE}})


@pytest.mark.parametrize("mark", [{"RescaleType": "MGML"}, {"ImageType": r"DERIVED\SECONDARY\AXIAL\EFF_ATOMIC_NUM"}])
def test_a_map_is_no_ct(run, source, out, mark):
    write_study(source, 2, **mark, **same_study(write_study(source, 1, {"Liver": LIVER})))
    text = run()
    assert "1 labelled and 0 unlabelled" in text
    assert "set content: map" in text
    run(rules="channels: {CT: {}, iodine: {content: map}}")
    assert np.array_equal(scans(out)[1].image[1], voxels(2))


def test_raw_and_processed_mammograms_share_no_channel_unnoticed(run, source, tmp_path):
    view = [item(CodeValue="399162004", CodingSchemeDesignator="SCT", CodeMeaning="cranio-caudal")]
    raw = {"modality": "MG", "PresentationIntentType": "FOR PROCESSING", "ViewCodeSequence": view}
    write_series(source, voxels(1)[..., 0], modality="MG", StudyInstanceUID="1.2", ViewCodeSequence=view)
    write_series(source, voxels(2)[..., 0], StudyInstanceUID="1.2", **raw)
    write_series(tmp_path / "later", voxels(3)[..., 0], **raw)
    assert "view: [CC]  content: [image, raw]" in run("--dry-run")
    assert "1 unlabelled" in run(rules="channels: {MG: {view: CC}}")
    assert "share a channel" in run(source=tmp_path / "later")
    text = run(rules="channels: {MG: {content: image}}", source=tmp_path / "later", code=1)
    assert "1 removed" in text
    assert "share a channel" not in text


def test_tomosynthesis_and_flat_mammograms_share_no_channel_unnoticed(run, source, out):
    write_series(source, voxels(1)[..., 0], modality="MG", StudyInstanceUID="1.2")
    [volume] = write_series(source, voxels(2)[..., 0], modality="MG", StudyInstanceUID="1.2")
    volume.SOPClassUID = uid.BreastTomosynthesisImageStorage
    volume.NumberOfFrames = 5
    volume.PixelData = voxels(2).T.astype("<i2").tobytes()
    volume.ImageOrientationPatient = [1, 0, 0, 0, 1, 0]
    volume.PerFrameFunctionalGroupsSequence = [
        item(PlanePositionSequence=[item(ImagePositionPatient=[0, 0, depth])]) for depth in range(5)
    ]
    save(volume)
    assert re.search("share a channel.*content: image.*tomosynthesis", run())
    for content, slices in (("image", 1), ("tomosynthesis", 5)):
        assert "share a channel" not in run(rules=f"channels: {{MG: {{content: {content}}}}}")
        assert [nibabel.load(path).shape[2] for path in out.glob("imagesTs/*")] == [slices]


@pytest.mark.parametrize("trust", ["", "trustPositions: true"])
def test_take_does_not_guess_the_series_of_a_drawing_with_stale_uids(run, source, out, tmp_path, trust):
    first = write_mr(source, 1, "t2", SeriesNumber=3)
    write_mr(source, 2, "t2", SeriesNumber=4, **same_study(first))
    stale = write_mr(tmp_path, 1, "t2", **same_study(first) | ({"FrameOfReferenceUID": "1.2.3"} if trust else {}))
    write_rtstruct(source / "drawing", stale, {"Liver": LIVER})
    rules = "channels: {T2: {%s}}\nlabels: {liver: [Liver]}\n" + trust
    assert "narrow the channel's rule" in run(rules=rules % "take: last", code=1)
    assert not list(out.glob("labelsTr/*"))
    run(rules=rules % "seriesNumber: 3")
    assert_labels(out, {1: {"liver": LIVER}})


def test_a_garbled_name_that_a_pattern_would_fit_does_not_become_background(run, source, out):
    write_study(source, 1, {"Liver": LIVER, "?dem links": BESIDE})
    rules = "labels: {liver: [Liver], oedema: ['%s']}\noptional: [oedema]"
    assert "with * for what is unreadable" in run(rules=rules % "Ödem*", code=1)
    run(rules=rules % "*dem*")
    assert_labels(out, {1: {"liver": LIVER, "oedema": BESIDE}})


def test_a_channel_that_a_study_lacks_can_be_widened_or_exported(run, source, out, tmp_path):
    shared = same_study(write_mr(source, 1, "t2", {"Liver": LIVER}))
    write_mr(source, 2, "adc map", **shared)
    assert "export it as part of that study, or widen its rule" in run(rules=TWO_CHANNELS % ("", ""), code=1)
    run(rules=TWO_CHANNELS % ("", "*"), out=tmp_path / "widened")
    assert np.array_equal(scans(tmp_path / "widened")[1].image, [voxels(1), voxels(2)])
    write_mr(source, 3, "adc", **shared)
    run(rules=TWO_CHANNELS % ("", ""))
    assert np.array_equal(scans(out)[1].image, [voxels(1), voxels(3)])


def test_a_series_that_fits_two_channels_can_be_excluded_from_one(run, source):
    write_mr(source, 2, "t2 adc", SeriesNumber=2, **same_study(write_mr(source, 1, "t2")))
    rules = "channels: {ADC: {description: '*adc'}, T2: {description: 't2*', %s}}"
    assert "such as with exclude" in run(rules=rules % "take: last", code=1)
    assert "1 unlabelled" in run(rules=rules % "exclude: '*adc'")


def test_a_drawing_without_its_images_imports_once_they_are_exported(run, source, out, tmp_path):
    write_study(source, 1, {"Liver": LIVER})
    write_rtstruct(source / "drawing", write_study(tmp_path / "pacs", 2), {"Liver": LIVER})
    assert "export them with it" in run(code=1)
    (tmp_path / "pacs/2").rename(source / "2")
    run()
    assert_labels(out, {1: {"liver": LIVER}, 2: {"liver": LIVER}})


def test_compressed_files_import_after_the_command_in_the_message(run, source, out):
    write_study(source, 1, {"Liver": LIVER})
    for number, path in enumerate(sorted((source / "1").iterdir())):
        (source / f"IM_{number}.gz").write_bytes(gzip.compress(path.read_bytes()))
        path.unlink()
    command = re.search("`(.*)`", run(code=2))[1]
    subprocess.run([*command.split(), *source.glob("*.gz")], check=True)
    run()
    assert_labels(out, {1: {"liver": LIVER}})


def test_a_dicomdir_stands_for_its_folder(run, source, out):
    write_study(source, 1, {"Liver": LIVER})
    save(item(SOPClassUID="1.2.840.10008.1.3.10", SOPInstanceUID="1.2"), source / "DICOMDIR")
    run(source=source / "DICOMDIR")
    assert_labels(out, {1: {"liver": LIVER}})


def test_a_source_without_scans_lists_what_it_holds(run, source):
    loop = {"NumberOfFrames": 2, "Rows": 5}
    for modality, attributes in (("US", loop), ("NM", loop), ("CT", {"ImageType": r"ORIGINAL\PRIMARY\LOCALIZER"})):
        write_series(source, voxels(1)[..., 0], modality=modality, **attributes)
    text = run(code=2)
    for reason in ("ultrasound loops", "NM series whose frames have no position", "scouts"):
        assert f"left out (1): {reason}" in text


def test_a_mosaic_without_a_position_is_reported_as_a_mosaic(run, source):
    write_study(source, 1, {"Liver": LIVER}, modality="MR")
    [image] = write_series(source, voxels(2)[..., 0], modality="MR", ImagePositionPatient=None)
    image.private_block(0x65, "Image Private Header", create=True).add_new(0x50, "DS", 4)
    save(image)
    assert "mosaic" in run(code=1)


def test_a_series_that_fails_is_not_called_missing(run, source):
    shared = same_study(write_study(source, 1, {"Liver": LIVER}))
    Path(write_study(source, 2, modality="PT", **shared)[2].filename).unlink()
    text = run(rules=RULES.replace("}}", "}, PET: {}}", 1), code=1)
    assert "the channel PET cannot be used" in text
    assert "widen" not in text
