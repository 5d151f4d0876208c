"""The names and sizes of the profiles: tensors with statistics by which prediction flags unusual scans and results."""

SCAN_PROFILE = "scan_profile"
VALIDATION_PROFILE = "validation_profile"
PROFILES = (SCAN_PROFILE, VALIDATION_PROFILE)
"""The tensors of `training.predictionChecks`, which describe the training scans and the validation cases."""

SCAN_PROFILE_LENGTH = 468
"""The number of values in a scan profile, which describes the training scans by rounded means and one variance."""
COVARIANCE_PROFILE_LENGTH = 27_264
"""The number of values in the scan profile of a model from version 0.5, which also holds a covariance matrix."""
FEWEST_PROFILED_PATIENTS = 15
"""A site with fewer training patients sends no scan profile: even their rounded mean would show who is among them."""
