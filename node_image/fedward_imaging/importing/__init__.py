"""Turn a DICOM export into a data set; `run.import_dicom` puts the steps together."""
