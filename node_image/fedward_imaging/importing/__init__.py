"""Turn a DICOM export into a dataset; `run.import_dicom` puts the steps together."""
