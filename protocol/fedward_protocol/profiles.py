"""The names of a model's profiles. They are not in `tensors`, because the operator needs them and has no NumPy."""

SCAN_PROFILE = "scan_profile"
VALIDATION_PROFILE = "validation_profile"
PROFILES = (SCAN_PROFILE, VALIDATION_PROFILE)
"""The tensors of `training.predictionChecks`, which describe the training scans and the validation cases."""

SCAN_PROFILE_LENGTH = 468
"""The number of values in a coarse scan profile."""
COVARIANCE_PROFILE_LENGTH = 27_264
"""The number of values in the scan profile of version 0.5, which holds a covariance."""
FEWEST_PROFILED_PATIENTS = 15
"""A site with fewer training patients sends no scan profile: even their rounded mean would show who is among them."""
