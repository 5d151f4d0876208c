"""The --out folder of `fedward predict`: a label map for each scan, a table of volumes and a page of outlines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import numpy as np

from fedward_cli.errors import InputError
from fedward_cli.prediction import results
from fedward_cli.prediction.region_masks import RegionMasks
from fedward_imaging.datasets import Case
from fedward_imaging.io.overlays import COPY_ENDINGS, Overlay
from fedward_protocol.scores.marked_sizes import is_positive

if TYPE_CHECKING:
    from fedward_imaging.segmentation.prediction.predictor import Prediction

VOLUMES = "volumes.csv"
SCRATCH_PREFIX = ".fedward-scratch-"
PROBABILITIES = "probabilities"
COLUMNS = (
    "case",
    "region",
    "value",
    "voxels",
    "volume_ml",
    "label_voxels",
    "scan",
    "note",
    "confidence",
    "partial",
    "lesions",
    "marked_size",
    "positive",
)
_SEG = ".seg.dcm"
_RTSTRUCT = ".rtstruct.dcm"
_ENDINGS = (".nii.gz", ".png", _SEG, _RTSTRUCT, *COPY_ENDINGS)
_PROBABILITY_ENDINGS = (".nii.gz", ".tif", *COPY_ENDINGS)


class LabelMaps:
    """Names the files of a segmentation's results in the `--out` folder, and writes the label maps.

    Each of the `overlapping` regions also gets a mask of its own. `smallest_sizes` are the model's, by region.

    Raises:
        InputError: a result would replace a scan.
    """

    def __init__(
        self,
        folder: Path,
        cases: Sequence[Case],
        *,
        rtstruct: bool = False,
        overlapping: Sequence[str] = (),
        smallest_sizes: Mapping[str, float] | None = None,
    ) -> None:
        if folder.exists() and not folder.is_dir():
            raise InputError(f"--out {folder}: is a file; name a folder")
        self.folder = folder
        self._has_rtstruct = rtstruct
        self._smallest_sizes = smallest_sizes or {}
        self.table = folder / VOLUMES
        self.page = folder / "outlines.html"
        self.probabilities = folder / PROBABILITIES
        self.masks = RegionMasks(folder, overlapping)
        files = [path for case in cases for path in self.files_of(case)]
        self._earlier = [path for path in (*files, self.table, self.page) if path.exists()]
        self._protect([file for case in cases for file in case.files if file.exists()])

    def _protect(self, scans: Sequence[Path]) -> None:
        replaced = set(map(_identity, self._earlier))
        has_results = self.table.exists() or journal_of(self.table).exists()
        for scan in scans:
            may_be_a_result = has_results and scan.parent.samefile(self.folder)
            if may_be_a_result or _identity(scan) in replaced:
                raise InputError(f"{scan}: is an input and lies among the results; choose an --out outside the inputs")

    def files_of(self, case: Case) -> list[Path]:
        """Return the paths that a scan's results can have."""
        found = sorted((self.probabilities / case.name).glob("*"))
        probabilities = [path for path in found if path.name.endswith(_PROBABILITY_ENDINGS)]
        beside_table = [self.folder / f"{case.name}{ending}" for ending in _ENDINGS]
        return beside_table + probabilities + self.masks.files_of(case.name)

    def left_over(self, cases: Sequence[Case]) -> list[str]:
        """Return the names of an earlier call's results that belong to none of these scans.

        They are not deleted, because a user may have corrected them, or may fill one folder scan by scan.
        """
        if not (self.table.exists() or journal_of(self.table).exists()):
            return []
        own = {path for case in cases for path in self.files_of(case)}
        return sorted(path.name for path in self.folder.iterdir() if path.name.endswith(_ENDINGS) and path not in own)

    def seg_of(self, case: Case) -> Path:
        """Return the path of a scan's DICOM-SEG."""
        return self.folder / f"{case.name}{_SEG}"

    def rtstruct_of(self, case: Case) -> Path | None:
        """Return the path of a scan's RT Structure Set, if those are asked for."""
        return self.folder / f"{case.name}{_RTSTRUCT}" if self._has_rtstruct else None

    def add(self, case: Case, prediction: Prediction) -> results.Prediction:
        """Write a scan's label map, its regions' masks and any probabilities, and return what was written."""
        label_map = self.folder / f"{case.name}{prediction.grid.ending}"
        overlay = Overlay.on(case.image_files, prediction.grid)
        with self._drafts_for(self.folder) as drafts:
            overlay.write_labels(drafts, case.name, prediction.labels)
        inside = np.uint8(255 if prediction.grid.is_picture else 1)  # a viewer shows a PNG of ones as black
        for region in self.masks.regions:
            with self._drafts_for(self.masks.prepare(region)) as drafts:
                overlay.write_labels(drafts, case.name, prediction.masks[region]() * inside)
        for region, read in prediction.probabilities.items():
            with self._drafts_for(self.probabilities / case.name) as drafts:
                overlay.write_probabilities(drafts, region, read())
        regions = {}
        for size in prediction.sizes:
            volume = None if size.millilitres is None else float(f"{size.millilitres:.7g}")
            confidence = None if size.confidence is None else round(size.confidence, 4)
            smallest = self._smallest_sizes.get(size.label.region)
            regions[size.label.region] = results.PredictedRegion(
                size.label.value,
                size.voxels,
                volume,
                size.label_voxels,
                confidence,
                size.partial,
                size.lesions,
                size.marked_size,
                is_positive=None if smallest is None else is_positive(size.marked_size, smallest),
            )
        scan = Path(first_file(case))
        return results.Prediction(case.name, scan, tuple(prediction.warnings), label_map=label_map, regions=regions)

    @contextmanager
    def _drafts_for(self, target: Path) -> Iterator[Path]:
        """Yield a folder whose files then move to `target`, so that an interruption leaves no half file."""
        with TemporaryDirectory(prefix=SCRATCH_PREFIX, dir=self.folder) as scratch:
            yield Path(scratch)
            target.mkdir(parents=True, exist_ok=True)
            for draft in list(Path(scratch).iterdir()):
                draft.replace(target / draft.name)


def volume_rows(scans: Iterable[results.Prediction]) -> Iterator[Sequence[object]]:
    """Yield the rows of `volumes.csv`. A failed scan has one without numbers, so that an analysis does not miss it."""
    for result in scans:
        scan, note = str(result.scan), note_of(result)
        if result.failure is not None:
            yield result.case, "", "", "", "", "", scan, note, "", "", "", "", ""
        for name, each in result.regions.items():
            sizes = (each.voxels, each.volume_ml, each.label_voxels)
            answer = (each.marked_size, None if each.is_positive is None else int(each.is_positive))
            yield (
                result.case,
                name,
                each.value,
                *sizes,
                scan,
                note,
                each.confidence,
                each.partial,
                each.lesions,
                *answer,
            )


def note_of(result: results.Prediction) -> str:
    """Return a scan's cell in the column `note`."""
    return ". ".join(result.notes) if result.failure is None else f"failed: {result.failure}"


def journal_of(table: Path) -> Path:
    """Return the file that holds the results until a table is complete."""
    return table.with_suffix(".partial")


def first_file(case: Case) -> str:
    """Return the path by which a user recognises a scan."""
    return str(next(iter(case.files), case.name))


def _identity(path: Path) -> tuple[int, int]:
    status = path.stat()
    return status.st_dev, status.st_ino
