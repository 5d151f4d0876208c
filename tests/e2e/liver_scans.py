"""Small CT scans of thick slices with a liver: one hospital's as a DICOM export, another's as NIfTI."""

import json

import nibabel
import numpy as np
import pydicom
from hack.dicom_files import write_rtstruct, write_seg, write_series
from scipy import ndimage

PATIENTS = 25
SHAPE = (64, 64, 8)
AFFINE = np.array([[-2.0, 0, 0, 60], [0, -2.0, 0, 50], [0, 0, 10.0, -40], [0, 0, 0, 1]])


def draw(seed):
    """Return a scan in Hounsfield units, and its liver, which lies off every axis."""
    random = np.random.default_rng(seed)
    centre = np.array([22, 20, 3]) + random.integers(-1, 2, 3)
    liver = np.linalg.norm((np.moveaxis(np.indices(SHAPE), 0, -1) - centre) / [18, 14, 2.5], axis=-1) < 1
    image = (np.where(liver, 100, -100) + random.normal(0, 15, SHAPE)).astype(np.int16)
    # With a texture of their own, no two patients count as near-duplicates.
    texture = ndimage.gaussian_filter(np.random.default_rng(seed).normal(size=SHAPE), (2, 2, 0.5))
    return (image + 40 * texture / texture.std()).astype(np.int16), liver


def write_export(folder):
    """Write patients whose labels are DICOM-SEG and RTSTRUCT in turn."""
    for number in range(PATIENTS):
        image, liver = draw(number)
        patient = folder / str(number)
        series = write_series(patient, image, AFFINE, PatientID=f"MRN{number}", PatientName=f"Patient^{number}")
        write_labels, name = (write_seg, "Liver") if number % 2 else (write_rtstruct, "Leber")
        write_labels(patient / "labels.dcm", series, {name: liver})


def write_nifti(folder, seeds=range(100, 100 + PATIENTS)):
    """Write other patients in nnU-Net's layout."""
    for part in ("imagesTr", "labelsTr"):
        (folder / part).mkdir(parents=True)
    for number, seed in enumerate(seeds):
        image, liver = draw(seed)
        nibabel.save(nibabel.Nifti1Image(image, AFFINE), folder / f"imagesTr/case{number}_0000.nii.gz")
        nibabel.save(nibabel.Nifti1Image(liver.astype(np.uint8), AFFINE), folder / f"labelsTr/case{number}.nii.gz")
    description = {"channel_names": {"0": "CT"}, "labels": {"background": 0, "liver": 1}, "file_ending": ".nii.gz"}
    (folder / "dataset.json").write_text(json.dumps(description))


def check_prediction(fedward, model, digest, folder):
    """Predict a new DICOM study with the command `fedward`, and check the DICOM-SEG against the scan's liver."""
    image, liver = draw(200)
    series = write_series(folder / "study", image, AFFINE, PatientID="MRN200")
    fedward("predict", str(model), str(folder / "study"), "--out", str(folder / "results"))

    (path,) = (folder / "results").rglob("*.dcm")
    seg = pydicom.dcmread(path)
    assert seg.ReferencedSeriesSequence[0].SeriesInstanceUID == series[0].SeriesInstanceUID
    assert [(each.SegmentLabel, each.SegmentAlgorithmType) for each in seg.SegmentSequence] == [("liver", "AUTOMATIC")]
    assert digest.encode() in path.read_bytes()
    found = np.zeros(SHAPE, bool)
    slices = [each.SOPInstanceUID for each in series]
    frames = seg.pixel_array.reshape(-1, seg.Rows, seg.Columns)
    for frame, groups in zip(frames, seg.PerFrameFunctionalGroupsSequence, strict=True):
        source = groups.DerivationImageSequence[0].SourceImageSequence[0]
        found[:, :, slices.index(source.ReferencedSOPInstanceUID)] = frame.T
    assert 2 * (found & liver).sum() / (found.sum() + liver.sum()) > 0.6
