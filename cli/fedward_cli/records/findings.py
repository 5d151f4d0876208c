"""The codes that only a run's list of findings has."""

CLASS_TABLE = "classes"
"""The report's table of the classes at each site."""

CASES_SET_ASIDE = "CasesSetAside"
MODEL_NOT_FITTED = "ModelNotFitted"
NOT_EVALUATED = "NotEvaluated"

# The codes of the problems that only a local run can record.
DATA_CHANGED = "DataChanged"
TEST_MISSING = "no result arrived before the job ended"
"""By these words a stored result is known to lack a site's test."""
RESULT_OUTDATED = "ResultOutdated"
TEST_EMPTY = "there is no test patient, or fewer than minCases"
"""The cause in the warning about the sites whose test has no score."""
LABELS_CONTRADICTED = "LabelsContradicted"
OVERLAP_UNKNOWN = "OverlapUnknown"
SEEN_CASES_LEFT_OUT = "SeenCasesLeftOut"
WRONG_LABELS_LEARNT = "WrongLabelsLearnt"
