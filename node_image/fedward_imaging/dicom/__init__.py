"""Read DICOM series as volumes, read masks from SEG and RTSTRUCT, and write SEG. This package needs no torch."""
