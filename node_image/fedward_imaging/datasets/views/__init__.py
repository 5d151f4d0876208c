"""What commands and jobs derive from a dataset's table, such as a job's subgroups or the account of its files."""

from fedward_imaging.datasets.views.account import Account, Role, account_of, account_of_inputs
from fedward_imaging.datasets.views.classified_cases import Example, examples_of_job
from fedward_imaging.datasets.views.inspection import count_files, inspect
from fedward_imaging.datasets.views.job_columns import column_of_cases, read_column, read_subgroups
from fedward_imaging.datasets.views.model_names import compare_with_model
from fedward_imaging.datasets.views.numbering import stored_cells, stored_channels, stored_folders, stored_values
from fedward_imaging.datasets.views.patient_classes import (
    PATIENT_LEVEL_ADVICE,
    check_patient_classes,
    suits_patient_level,
)
from fedward_imaging.datasets.views.several import is_described, is_test_part, training_sets
from fedward_imaging.datasets.views.traits import traits_of

__all__ = [
    "PATIENT_LEVEL_ADVICE",
    "Account",
    "Example",
    "Role",
    "account_of",
    "account_of_inputs",
    "check_patient_classes",
    "column_of_cases",
    "compare_with_model",
    "count_files",
    "examples_of_job",
    "inspect",
    "is_described",
    "is_test_part",
    "read_column",
    "read_subgroups",
    "stored_cells",
    "stored_channels",
    "stored_folders",
    "stored_values",
    "suits_patient_level",
    "training_sets",
    "traits_of",
]
