"""Write photographs as DICOM files, without any code of Fedward."""

import numpy as np
from hack.dicom_files import PATIENT, item, save
from pydicom import uid

SOP_CLASSES = {
    "OP": uid.OphthalmicPhotography8BitImageStorage,
    "XC": uid.VLPhotographicImageStorage,
    "DMS": uid.DermoscopicPhotographyImageStorage,
    "ES": uid.VLEndoscopicImageStorage,
    "GM": uid.VLMicroscopicImageStorage,
    "SM": uid.VLWholeSlideMicroscopyImageStorage,
}
_ROWS, _COLUMNS = np.indices((32, 48))
PHOTOGRAPH = np.dstack([230 - 2 * _COLUMNS, 40 + 3 * _ROWS, 20 + _ROWS + _COLUMNS]).astype(np.uint8)
"""Smooth colours (rows, columns, 3), which JPEG hardly changes, and which differ along each axis."""


def write_photograph(path, pixels=PHOTOGRAPH, modality="OP", **attributes):
    """Write pixels (rows, columns[, 3]). All files share a series, unless `attributes` name another."""
    defaults = {
        "SOPClassUID": SOP_CLASSES.get(modality, uid.SecondaryCaptureImageStorage),
        "SOPInstanceUID": uid.generate_uid(),
        "StudyInstanceUID": "1.2.3",
        "SeriesInstanceUID": "1.2.3.4",
        "Modality": modality,
    }
    image = item(**PATIENT | defaults | attributes)
    photometric = "MONOCHROME2" if pixels.ndim == 2 else "RGB"
    image.set_pixel_data(pixels, photometric, 8 * pixels.itemsize, generate_instance_uid=False)
    return save(image, path)
