"""Read a dataset's folder once into one table of cases, check the scans, and split the patients.

    folder ─► Snapshot ─► Description ─► CaseTable ─► Dataset ─► CheckedDataset ─► JobCases
              one walk    declared, or   files,       cases      scans read,       the cohort
                          one guess      patients,    excluded   split drawn       of one job
                                         splits

`opening.open_dataset` is the only way in. Checks, statistics, training, pools and programs all take it.

How a scan gets its patient and its split:

1. `finding.tasks.find_table` takes a `Snapshot`, which lists the folder and keeps each declaration once it is read.
   `declarations` refuses one that is damaged.
2. The scan becomes part of a `Case`: by the patterns or the table in dataset.json, else by a standard layout (both in
   `reading`), else by the description that `guessing` proposes. `legend` says what its masks mean.
3. `finding.assignment.assign` is one function for masks, classes and unlabelled scans. It takes the patients that
   dataset.json and the paths declare, joins the rows of the `tables`, and then calls `splits.patient_sources` for the
   patient and `splits.declared` for the split. A case that no source names has no patient, and is `Split.UNDECIDED`.
4. `opened.dataset.Dataset` names each remaining patient after their case, unless a pattern or a convention groups
   several. It gives a case its `Exclusion`, such as an opt-out. `Dataset.declared` returns these rows.
5. `Dataset.check` reads the scans with `checking`, and joins the patients who have equal images. `splits.split` then
   draws the undecided ones, and keeps suspected patients and near-duplicates together.
6. `job_cases.cases_of_job` applies the job's cohort, which keeps the patients and splits of the job's first reading.

Other code imports only these modules, and pyproject.toml enforces that:

- this package itself, for the table's types, names and errors. It loads no library for images;
- `opening`, to open a dataset, `job_cases` for a job's part of it, and `inputs` for the scans of a prediction;
- `checking`, to read a case's voxels, and `regions`, for what the values of its masks mean;
- `views`, for what commands derive from a table;
- `writing`, which is only for the commands that write datasets.

A new rule about data belongs in `Dataset`, where it holds for checks, built-in tasks and programs alike. A new reason
to leave a case out is a member of `Exclusion`, and a new field of dataset.json an attribute of `Description`. A new
form in the manual gets a row in `documented_forms.py`, a new way into a dataset one in `test_every_path.py`, and a new
kind of declaration one in `test_damaged_declarations.py`.
"""

from fedward_imaging.datasets.annotation_files import (
    IMPORT_REMEDY,
    Tool,
    describe_annotations,
    refusal_of_format,
    tool_of,
    unread_format,
)
from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.cases import (
    IGNORE,
    LISTED_FORMATS,
    MOST_LABELS,
    Case,
    Checked,
    Exclusion,
    Labels,
    Legend,
    LesionLabels,
    Volume,
)
from fedward_imaging.datasets.description import (
    DESCRIPTION,
    NO_SPLIT,
    SPLIT,
    Description,
    misnamed_files,
    parse_description,
    read_description,
)
from fedward_imaging.datasets.json_files import read_json, read_text
from fedward_imaging.datasets.names import (
    COLOURS,
    FOREGROUND,
    UNNAMED_CHANNEL,
    colour_index,
    ct_channels,
    matched_names,
    normal_name,
    plain_channel,
    stem_of,
    wanted_channels,
)
from fedward_imaging.datasets.parsing.patient_patterns import PatientPatternError, check_pattern, find_patient
from fedward_imaging.datasets.record_location import delete_abandoned, file_of_digests, record_folder
from fedward_imaging.datasets.refusals import UndescribedError, at_site, descriptions_for, explain, setting
from fedward_imaging.datasets.selection import Selection, check_patient_pattern
from fedward_imaging.datasets.snapshot import Snapshot

__all__ = [
    "COLOURS",
    "DESCRIPTION",
    "FOREGROUND",
    "IGNORE",
    "IMPORT_REMEDY",
    "LISTED_FORMATS",
    "MOST_LABELS",
    "NO_SPLIT",
    "SPLIT",
    "UNNAMED_CHANNEL",
    "Case",
    "CaseTable",
    "Checked",
    "Description",
    "Exclusion",
    "Labels",
    "Legend",
    "LesionLabels",
    "PatientPatternError",
    "Selection",
    "Snapshot",
    "Tool",
    "UndescribedError",
    "Unused",
    "Volume",
    "at_site",
    "check_patient_pattern",
    "check_pattern",
    "colour_index",
    "ct_channels",
    "delete_abandoned",
    "describe_annotations",
    "descriptions_for",
    "explain",
    "file_of_digests",
    "find_patient",
    "matched_names",
    "misnamed_files",
    "normal_name",
    "parse_description",
    "plain_channel",
    "read_description",
    "read_json",
    "read_text",
    "record_folder",
    "refusal_of_format",
    "setting",
    "stem_of",
    "tool_of",
    "unread_format",
    "wanted_channels",
]
