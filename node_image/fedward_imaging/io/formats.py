"""The endings of the image files that can be read."""

NIFTI = (".nii.gz", ".nii")
SEGMENTS = (".seg.nrrd", ".seg.nhdr")
NRRD = (*SEGMENTS, ".nrrd", ".nhdr")
NIBABEL = (*NIFTI, ".hdr", ".hdr.gz", ".mgz", ".mgh")
ITK = (".mha", ".mhd", ".gipl.gz", ".gipl", ".mnc", ".mnc2", ".vtk", ".mrc", ".hdf5")
TIFF = (".ome.tif", ".ome.tiff", ".tif", ".tiff")
JPEG = (".jpg", ".jpeg")
PICTURES = (".png", *TIFF, ".bmp", ".gif", *JPEG)

ENDINGS = (*NIBABEL, *NRRD, *ITK, *PICTURES)
"""In the order of preference among files that differ only in their ending."""


def ending_of(name: str) -> str:
    """Return the ending of an image file's name in lower case, or "" for any other file."""
    name = name.lower()
    return next((ending for ending in ENDINGS if name.endswith(ending)), "")


def without_ending(name: str) -> str:
    """Remove the ending from an image file's name."""
    return name[: len(name) - len(ending_of(name))]
