"""Turn a DICOM export into a dataset; `run.import_dicom` puts the steps together.

`dicom` decodes the files. This package selects series, gives pseudonyms and writes a folder, which
`fedward_imaging.datasets` then reads like any other.
"""
