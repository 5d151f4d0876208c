"""What the commands that write datasets need: the CSV file of the cases, and the rules by which it is read back.

`fedward data import` and `fedward data split` use the readers' own rules for names, tables and splits, so that a
written dataset means what its source meant. No other code may import this package.
"""

from fedward_imaging.datasets.guessing.pairing import without_masks
from fedward_imaging.datasets.guessing.pairs import guess_pairs
from fedward_imaging.datasets.legend.resolve import declaration_of
from fedward_imaging.datasets.names import FOREGROUND
from fedward_imaging.datasets.parsing.files import names_by_path
from fedward_imaging.datasets.parsing.labels import BACKGROUND, numbered
from fedward_imaging.datasets.parsing.split_names import OF_IMAGES, folder_split, split_within
from fedward_imaging.datasets.parsing.table import Row, Table, TableFile, is_table
from fedward_imaging.datasets.parsing.words import differ_only_in_numbers, folders_of, relative_path
from fedward_imaging.datasets.reading import automatic_labels
from fedward_imaging.datasets.reading.conventions import is_named_mask, is_named_scan, mentions_masks
from fedward_imaging.datasets.reading.nnunet import files_elsewhere
from fedward_imaging.datasets.splits.folder_splits import splits_of_folders
from fedward_imaging.datasets.splits.patient_folders import are_collections, grouping_folders
from fedward_imaging.datasets.splits.patients import group_cases
from fedward_imaging.datasets.tables.class_columns import OTHER_CLASS, class_columns, with_class_columns
from fedward_imaging.datasets.tables.column_matching import Aspect
from fedward_imaging.datasets.tables.columns import (
    ACCESSION,
    PERHAPS_PATIENT,
    SPLIT,
    class_in,
    columns_with,
    identifier_in,
    only_column,
    target_column,
    why_no_classes,
)
from fedward_imaging.datasets.tables.label_table import TABLE, read_label_table
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_joining import split_in
from fedward_imaging.datasets.tables.row_selection import select_scans
from fedward_imaging.datasets.tables.scan_facts import ScanFacts
from fedward_imaging.datasets.tables.scan_rows import ScanRows, find_scan_rows
from fedward_imaging.datasets.tables.selected_scans import (
    NamedRow,
    RowSelection,
    UnclearSelectionError,
    differing_columns,
    quoted,
)
from fedward_imaging.datasets.tables.table_reading import read_rows
from fedward_imaging.datasets.writing.case_file import CASE_FILE, case_file_of, write_cases

__all__ = [
    "ACCESSION",
    "BACKGROUND",
    "CASE_FILE",
    "FOREGROUND",
    "OF_IMAGES",
    "OTHER_CLASS",
    "PERHAPS_PATIENT",
    "SPLIT",
    "TABLE",
    "Aspect",
    "NamedRow",
    "Row",
    "RowIndex",
    "RowSelection",
    "ScanFacts",
    "ScanRows",
    "Table",
    "TableFile",
    "UnclearSelectionError",
    "are_collections",
    "automatic_labels",
    "case_file_of",
    "class_columns",
    "class_in",
    "columns_with",
    "declaration_of",
    "differ_only_in_numbers",
    "differing_columns",
    "files_elsewhere",
    "find_scan_rows",
    "folder_split",
    "folders_of",
    "group_cases",
    "grouping_folders",
    "guess_pairs",
    "identifier_in",
    "is_named_mask",
    "is_named_scan",
    "is_table",
    "mentions_masks",
    "names_by_path",
    "numbered",
    "only_column",
    "quoted",
    "read_label_table",
    "read_rows",
    "relative_path",
    "select_scans",
    "split_in",
    "split_within",
    "splits_of_folders",
    "target_column",
    "why_no_classes",
    "with_class_columns",
    "without_masks",
    "write_cases",
]
