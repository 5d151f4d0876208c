"""Read the voxels of cases, and find what is wrong with them. `scans` reads one case, and `checks` judges it.

`cache` keeps the results until a file changes, and `near_duplicates` finds scans that look alike.
"""

from fedward_imaging.datasets.checking.cache.encoding import ByteArray, FloatArray, decode, encode
from fedward_imaging.datasets.checking.cache.entries import Record, open_record
from fedward_imaging.datasets.checking.cache.store import Store
from fedward_imaging.datasets.checking.cache.versions import digest_of, file_version
from fedward_imaging.datasets.checking.checks import check, check_case, check_each, has_same_voxels
from fedward_imaging.datasets.checking.contacts import have_overlap, without_contacts
from fedward_imaging.datasets.checking.findings import FINDINGS
from fedward_imaging.datasets.checking.incomplete import incomplete_notices, lacking_channels
from fedward_imaging.datasets.checking.label_maps import read_label_map
from fedward_imaging.datasets.checking.lesion_box import Lesion, largest_among, largest_lesion, planes_around
from fedward_imaging.datasets.checking.near_duplicates.cases import (
    REMEDY,
    NearCopies,
    SiteCase,
    is_divided,
    named_groups,
    notices_between_sites,
    pairs_of_sites,
    search_once,
)
from fedward_imaging.datasets.checking.near_duplicates.search import Outlines, find_near_copies, groups_of
from fedward_imaging.datasets.checking.near_duplicates.signatures import signature_of
from fedward_imaging.datasets.checking.recorded_checks import Facts, Measure, RecordedCase, key_of_case
from fedward_imaging.datasets.checking.scans import (
    Images,
    Scan,
    read_case,
    read_images,
    read_lesion,
    size_of,
    with_images,
)
from fedward_imaging.datasets.checking.shades import distinct_values, numbers_of

__all__ = [
    "FINDINGS",
    "REMEDY",
    "ByteArray",
    "Facts",
    "FloatArray",
    "Images",
    "Lesion",
    "Measure",
    "NearCopies",
    "Outlines",
    "Record",
    "RecordedCase",
    "Scan",
    "SiteCase",
    "Store",
    "check",
    "check_case",
    "check_each",
    "decode",
    "digest_of",
    "distinct_values",
    "encode",
    "file_version",
    "find_near_copies",
    "groups_of",
    "has_same_voxels",
    "have_overlap",
    "incomplete_notices",
    "is_divided",
    "key_of_case",
    "lacking_channels",
    "largest_among",
    "largest_lesion",
    "named_groups",
    "notices_between_sites",
    "numbers_of",
    "open_record",
    "pairs_of_sites",
    "planes_around",
    "read_case",
    "read_images",
    "read_label_map",
    "read_lesion",
    "search_once",
    "signature_of",
    "size_of",
    "with_images",
    "without_contacts",
]
