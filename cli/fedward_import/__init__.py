"""Turn exports of a PACS and of annotation tools into datasets, and write predictions as DICOM.

Only the command uses this package, so the trainer's and the gateway's images do not contain it. `dicom` reads and
writes the files, and `importing` makes a dataset of them.
"""
