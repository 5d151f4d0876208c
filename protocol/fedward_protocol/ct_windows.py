"""The windows in which every CT is seen: by a classifier, in pictures, and by the check of masks."""

LUNG_AND_BONE = "lung and bone"
SOFT_TISSUE = "soft tissue"
BRAIN = "brain"
CT_WINDOWS = {LUNG_AND_BONE: (-1000, 1000), SOFT_TISSUE: (-160, 240), BRAIN: (0, 100)}
"""The Hounsfield units that are black and white in each window, from the widest to the narrowest.

A classifier's plan states its own windows, so a change here leaves trained models as they are.
"""
