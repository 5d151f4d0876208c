"""Write small DICOM series, DICOM-SEG and RTSTRUCT files from arrays, without any code of Fedward.

Arrays are (column, row, slice) and affines lead to RAS millimetres, as in a NIfTI file.
"""

from pathlib import Path

import numpy as np
from pydicom import Dataset, FileMetaDataset, uid

SOP_CLASSES = {
    "CT": uid.CTImageStorage,
    "MR": uid.MRImageStorage,
    "PT": uid.PositronEmissionTomographyImageStorage,
    "DX": uid.DigitalXRayImageStorageForPresentation,
    "CR": uid.ComputedRadiographyImageStorage,
    "MG": uid.DigitalMammographyXRayImageStorageForPresentation,
    "NM": uid.NuclearMedicineImageStorage,
    "US": uid.UltrasoundImageStorage,
}
PATIENT = {
    "PatientName": "Doe^Jane",
    "PatientID": "patient-4711",
    "PatientBirthDate": "19600203",
    "PatientSex": "F",
    "StudyDate": "20240506",
    "StudyTime": "101500",
    "StudyID": "1",
    "AccessionNumber": "A0815",
    "ReferringPhysicianName": "",
}


def item(**attributes):
    """Build a dataset; an attribute that is None is left out."""
    dataset = Dataset()
    dataset.update({keyword: value for keyword, value in attributes.items() if value is not None})
    return dataset


def save(dataset, path=None):
    """Write a dataset; without a path, over its earlier file."""
    dataset.filename = str(path or dataset.filename)
    if not hasattr(dataset, "file_meta"):
        dataset.file_meta = FileMetaDataset(item(TransferSyntaxUID=uid.ExplicitVRLittleEndian))
    Path(dataset.filename).parent.mkdir(parents=True, exist_ok=True)
    dataset.save_as(dataset.filename, enforce_file_format=True)
    return dataset


def decimals(values):
    return [f"{value:.9g}" for value in np.ravel(values)]


def write_series(folder, values, affine=None, modality="CT", **attributes):
    """Write one file for each slice, and return the datasets.

    `attributes` are DICOM keywords: a value, None to leave it out, or a function of the slice's index. Study, series
    and frame of reference are new unless given. Values that 16 bits do not hold get a rescale slope.
    """
    values = np.atleast_3d(values)
    lps = np.diag([-1, -1, 1, 1]) @ (np.eye(4) if affine is None else affine)
    spacing = np.linalg.norm(lps[:3, :3], axis=0)
    slope = 1 if np.array_equal(values, values.astype("<i2")) else float(np.abs(values).max()) / 32000
    shared = PATIENT | {
        "SpecificCharacterSet": "ISO_IR 192",
        "SOPClassUID": SOP_CLASSES[modality],
        "Modality": modality,
        "ImageType": ["ORIGINAL", "PRIMARY", "AXIAL"],
        "StudyInstanceUID": uid.generate_uid(),
        "SeriesInstanceUID": uid.generate_uid(),
        "SeriesNumber": 1,
        "SOPInstanceUID": lambda _: uid.generate_uid(),
        "InstanceNumber": lambda index: index + 1,
        "PixelSpacing": decimals(spacing[[1, 0]]),
        "Columns": values.shape[0],
        "Rows": values.shape[1],
        "SamplesPerPixel": 1,
        "PhotometricInterpretation": "MONOCHROME2",
        "BitsAllocated": 16,
        "BitsStored": 16,
        "HighBit": 15,
        "PixelRepresentation": 1,
        "RescaleSlope": f"{slope:.9g}",
        "RescaleIntercept": 0,
        "Units": "GML" if modality == "PT" else None,
        "PixelData": lambda index: np.rint(values[:, :, index].T / slope).astype("<i2").tobytes(),
    }
    if modality in ("CT", "MR", "PT"):
        shared |= {
            "FrameOfReferenceUID": uid.generate_uid(),
            "ImageOrientationPatient": decimals((lps[:3, :2] / spacing[:2]).T),
            "ImagePositionPatient": lambda index: decimals(lps[:3, 3] + index * lps[:3, 2]),
            "SliceThickness": f"{spacing[2]:.9g}",
        }
    datasets = []
    for index in range(values.shape[2]):
        own = {key: value(index) if callable(value) else value for key, value in (shared | attributes).items()}
        datasets.append(save(item(**own), Path(folder, f"{index:04}-{own['SOPInstanceUID'][-10:]}.dcm")))
    return datasets


def write_seg(path, series, masks, kind="BINARY", **options):
    """Write masks by name as a DICOM-SEG of what `write_series` returned; `options` go to highdicom."""
    import highdicom

    tissue = highdicom.sr.CodedConcept("85756007", "SCT", "Tissue")
    segments = [
        highdicom.seg.SegmentDescription(number, name, tissue, tissue, "MANUAL") for number, name in enumerate(masks, 1)
    ]
    pixels = np.stack([np.atleast_3d(mask).T for mask in masks.values()], axis=-1)
    pixels = pixels.astype(np.float32 if kind == "FRACTIONAL" else np.uint8)
    identity = (uid.generate_uid(), 100, uid.generate_uid(), 1, "Tests", "Tests", "1", "1")
    return save(highdicom.seg.Segmentation(series, pixels, kind, segments, *identity, **options), path)


def write_rtstruct(path, series, masks):
    """Write masks by name as an RTSTRUCT of what `write_series` returned."""
    first = series[0]
    numbered = list(enumerate(masks, 1))
    study = item(RTReferencedSeriesSequence=[item(SeriesInstanceUID=first.SeriesInstanceUID)])
    frame = first.get("FrameOfReferenceUID")
    dataset = item(
        **{keyword: first.get(keyword) for keyword in (*PATIENT, "StudyInstanceUID", "SpecificCharacterSet")},
        SOPClassUID=uid.RTStructureSetStorage,
        SOPInstanceUID=uid.generate_uid(),
        SeriesInstanceUID=uid.generate_uid(),
        Modality="RTSTRUCT",
        ReferencedFrameOfReferenceSequence=[item(FrameOfReferenceUID=frame, RTReferencedStudySequence=[study])],
        StructureSetROISequence=[
            item(ROINumber=number, ROIName=name, ReferencedFrameOfReferenceUID=frame) for number, name in numbered
        ],
        ROIContourSequence=[
            item(ReferencedROINumber=number, ContourSequence=list(_contours(series, masks[name])))
            for number, name in numbered
        ],
    )
    return save(dataset, path)


def _contours(series, mask):
    from skimage.measure import find_contours

    for index, image in enumerate(series):
        steps = np.reshape(image.ImageOrientationPatient, (2, 3)) * np.array(image.PixelSpacing)[::-1, None]
        reference = item(ReferencedSOPClassUID=image.SOPClassUID, ReferencedSOPInstanceUID=image.SOPInstanceUID)
        for outline in find_contours(np.pad(mask[:, :, index], 1).astype(float), 0.5):
            points = (outline[:-1] - 1) @ steps + np.array(image.ImagePositionPatient)
            yield item(
                ContourImageSequence=[reference],
                ContourGeometricType="CLOSED_PLANAR",
                NumberOfContourPoints=len(points),
                ContourData=decimals(points),
            )
