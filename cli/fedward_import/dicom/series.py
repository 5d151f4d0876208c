"""Group files into series, whatever their names and folders."""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from numpy.typing import NDArray

from fedward_import.dicom.attributes import read_attributes
from fedward_import.dicom.frames import SCOUT_TYPES, Frame
from fedward_import.dicom.headers import RADIOGRAPHS, Header, SeriesInfo
from fedward_import.dicom.photographs import PHOTOGRAPHS
from fedward_import.dicom.pixels import Decoder, read_plain
from fedward_import.dicom.scattered import join_scattered
from fedward_protocol.datasets.identifiers import loose

_LOCALIZER = re.compile(r"lo[ck]ali[sz]|scout|survey|locator|pilot|(?<![a-z])loc(?![a-z])", re.IGNORECASE)
_TOPOGRAM = re.compile(r"topo|scout|surview|scano|lo[ck]ali[sz]", re.IGNORECASE)
_BOLUS_TRACKING = re.compile(r"monitoring|track|locator|smart ?prep|sure ?start", re.IGNORECASE)
_MAX_LOCALIZER_SLICES = 3


class Slice(NamedTuple):
    """A frame and its file."""

    header: Header
    frame: Frame


@dataclass(frozen=True, slots=True)
class Series:
    """The files of a series. Each SEG, RTSTRUCT and single image counts as a series, with its own UID as `key`."""

    key: str
    info: SeriesInfo
    headers: tuple[Header, ...]

    @property
    def is_scout(self) -> bool:
        """Whether all images were made for planning the scan."""
        if all(SCOUT_TYPES.intersection(header.info.image_type) for header in self.headers):
            return True
        # MR localizers and bolus tracking have no such mark. A name alone could also be that of a real scan.
        frames = (frame for header in self.headers for frame in header.frames if frame.has_position)
        name = self.info.description
        if self.info.modality == "MR" and _LOCALIZER.search(name):
            orientations = [frame.orientation for frame in frames]
            has_several_planes = any(math.dist(each, orientations[0]) > 0.5 for each in orientations)
            return has_several_planes or 0 < len(orientations) <= _MAX_LOCALIZER_SLICES
        if self.info.modality == "CT" and (_TOPOGRAM.search(name) or _BOLUS_TRACKING.search(name)):
            return len({frame.position for frame in frames}) == 1
        return False

    @property
    def is_scan(self) -> bool:
        """Whether this is a scan, even a damaged one, and no scout, screenshot, report or label."""
        return not self.why_no_scan

    @property
    def why_no_scan(self) -> str:
        """A phrase that says what this series is if it is no usable scan, such as "scouts"; "" for a scan."""
        modality = self.info.modality or "DICOM"
        if self.info.kind != "image":
            return f"{modality} series without images, such as reports, plans and doses"
        if self.is_scout:
            return "scouts"
        if self.may_be_screenshot:
            return f"{modality} images that may be screenshots; for photographs, set useCaptures: true in the rules"
        if self.is_photograph or any(header.damage or header.is_mosaic for header in self.headers):
            return ""
        if self.headers[0].is_ultrasound:
            return "" if self.is_picture else "ultrasound loops; export the frames that are needed as single images"
        if modality in PHOTOGRAPHS and all(header.may_be_photograph for header in self.headers):
            return f"{modality} videos; export the frames that are needed as single images"
        if all(header.origin == "screen" and not header.is_slice for header in self.headers):
            return f"{modality} screenshots and scanned documents"
        return self._why_no_greyscale_scan(modality)

    def _why_no_greyscale_scan(self, modality: str) -> str:
        frames = [frame for header in self.headers if header.format.is_grey for frame in header.frames]
        if not frames:
            return f"{modality} series in colour, such as screenshots; only ultrasound and photographs may have colour"
        if any(self.is_radiograph or frame.is_cross_section for frame in frames):
            return ""
        if any(header.format.frames > 1 for header in self.headers):
            return f"{modality} series whose frames have no position, such as loops and SPECT; convert them to NIfTI"
        return f"{modality} series of screenshots or other images without a position in the patient"

    @property
    def is_picture(self) -> bool:
        """Whether this is a single radiograph, ultrasound image or photograph, so a 2D image without a 3D position."""
        is_ultrasound_image = self.headers[0].is_ultrasound and self.headers[0].format.frames == 1
        return self.is_radiograph or is_ultrasound_image or self.is_photograph

    @property
    def is_photograph(self) -> bool:
        """Whether this is a single image of a camera, such as of the fundus or the skin, or a capture of one."""
        return all(header.may_be_photograph and header.format.frames == 1 for header in self.headers)

    @property
    def may_be_screenshot(self) -> bool:
        """Whether this is a secondary capture, which is read as a photograph only if the user asks for it."""
        return self.is_photograph and self.headers[0].origin == "capture" and not self.is_scout

    @property
    def is_radiograph(self) -> bool:
        """Whether this is a single-frame projection X-ray, so a 2D image without a 3D position."""
        return self.info.modality in RADIOGRAPHS and self.headers[0].format.frames == 1

    @property
    def sop_uids(self) -> frozenset[str]:
        """The UIDs of the files."""
        return frozenset(header.sop_uid for header in self.headers)

    @property
    def series_uids(self) -> frozenset[str]:
        """The SeriesInstanceUIDs of the files: one, or several if each slice was filed as a series."""
        return frozenset(header.info.series_uid for header in self.headers)


def group_series(headers: Iterable[Header]) -> list[Series]:
    """Group headers and drop further copies of a file. The result does not depend on their order."""
    groups: dict[str, list[Header]] = defaultdict(list)
    headers = list(headers)
    volumes = {header.info.series_uid for header in headers if header.is_slice}
    for header in headers:
        # Within a volume, an image without a position is a faulty slice or an overview.
        is_from_camera = header.may_be_photograph and header.info.series_uid not in volumes
        is_flat = header.info.modality in RADIOGRAPHS or header.is_ultrasound or is_from_camera
        stands_alone = header.info.kind in ("seg", "rtstruct") or is_flat
        groups[header.sop_uid if stands_alone else header.info.series_uid].append(header)
    scans = {key: files for key, files in groups.items() if files[0].info.modality not in RADIOGRAPHS}
    joined = {key: groups[key] for key in groups.keys() - scans.keys()} | join_scattered(scans)
    return [_series(key, joined[key]) for key in sorted(joined)]


def stored_values(header: Header, indices: Iterable[int]) -> Iterator[NDArray[Any]]:
    """Yield the raw pixel values (rows, columns) of the frames `indices` of a DICOM file, without rescaling them."""
    if header.pixel_offset is not None and header.format.bits_allocated > 1:
        return read_plain(header.source, header.pixel_offset, header.format, indices)
    return map(Decoder(read_attributes(header.source, pixels=True), header.format).frame, indices)


def stored_colours(header: Header) -> NDArray[Any]:
    """Return a colour image (rows, columns, 3) as red, green and blue."""
    return Decoder(read_attributes(header.source, pixels=True), header.format).colours(0)


def _series(key: str, headers: list[Header]) -> Series:
    # Philips stores presentation states and raw data in the series of their images.
    headers = [header for header in headers if header.info.kind == "image"] or headers
    intact = {header.sop_uid for header in headers if not header.damage}
    distinct: dict[object, Header] = {}
    for header in sorted(headers, key=lambda each: (each.sop_uid, each.pixel_offset is None, str(each.source))):
        if not (header.damage and header.sop_uid in intact):
            # Some anonymisers give all files one UID.
            distinct.setdefault((header.sop_uid, loose(header.info.patient_id), header.frames), header)
    kept = tuple(distinct.values())
    [(info, _)] = Counter(header.info for header in kept).most_common(1)
    return Series(key, info, kept)
