"""The names of a model's profiles. They are not in `tensors`, because the operator needs them and has no NumPy."""

SCAN_PROFILE = "scan_profile"
VALIDATION_PROFILE = "validation_profile"
PROFILES = (SCAN_PROFILE, VALIDATION_PROFILE)
"""The tensors of `training.predictionChecks`, which describe the training scans and the validation cases."""
