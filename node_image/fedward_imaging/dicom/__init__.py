"""DICOM without torch: files to headers, series, stacks and volumes; labels from SEG and RTSTRUCT; SEG out."""
