"""Image files to arrays with geometry, and back.

Formats, grids and resampling belong here, and nothing that uses cases or labels. It needs no torch. DICOM series
are in `fedward_import.dicom`.
"""
