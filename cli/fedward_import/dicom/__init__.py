"""Read DICOM series as volumes, read masks from SEG and RTSTRUCT, and write SEG. This package needs no torch.

Our own code locates the headers of plain files, because pydicom took 1.1 to 2.2 times the CPU time on six public
series. No decoder is under the GPL.
"""
