"""Make the thirteen sites and the test set of the benchmarks from the published scans of lower-grade gliomas.

    python prepare.py lgg-mri-segmentation.zip sites

The source is the download of https://www.kaggle.com/datasets/mateuszbuda/lgg-mri-segmentation, packed or unpacked
(Buda, Saha and Mazurowski, doi:10.1016/j.compbiomed.2019.05.002; scans of TCIA's TCGA-LGG; CC BY-NC-SA 4.0). It has a
TIFF file for each slice and mask of 110 patients. `patients.csv` lists the 87 that are used, with their sites.

Each slice is halved to 128 x 128 pixels. The TIFF files have no geometry, so it is assumed: slices are 240 mm wide, are
displayed as radiologists view them, and cover 150 mm from foot to head. Report Dice, and no distances or volumes.
"""

# ruff: noqa: T201

from __future__ import annotations

import argparse
import csv
import io
import json
import re
import shlex
import sys
import tempfile
import zipfile
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path, PurePosixPath

import nibabel
import numpy as np
from PIL import Image

PATIENTS = Path(__file__).with_name("patients.csv")
CHANNELS = ("t1", "flair", "t1ce")
"""The sequences in the red, green and blue values of a slice."""
WIDTH_MM = 240
HEIGHT_MM = 150
FILE_NAME = re.compile(r"(?P<patient>TCGA_[A-Z]{2}_[A-Z0-9]{4})_\d+_(?P<number>\d+)(?P<mask>_mask)?\.tif")
AGAIN = "download the data again"

Files = Mapping[str, Callable[[], bytes]]
"""For the path of each file within the source, a function that reads it."""


class SourceError(Exception):
    """The conversion is impossible; the message gives cause and remedy."""


@dataclass(frozen=True)
class Patient:
    """A row of `patients.csv`.

    Attributes:
        patient: The published name, such as TCGA_CS_4941.
        hospital: The institution that made the scan.
        site: The folder that the patient goes to. No training site mixes two hospitals.
        split: "training" or "test". A job draws its validation patients from the former.
        checksum: The result of `checksum` for the copy on which the benchmarks were measured.
    """

    patient: str
    hospital: str
    site: str
    split: str
    checksum: str

    @property
    def case(self) -> str:
        """The name in the converted data, such as CS4941."""
        return self.patient.removeprefix("TCGA_").replace("_", "")


def listed_patients() -> list[Patient]:
    """Read `patients.csv`."""
    with PATIENTS.open(newline="", encoding="utf-8") as file:
        return [Patient(**row) for row in csv.DictReader(file)]


def prepare(source: Path, out: Path, patients: list[Patient]) -> list[Patient]:
    """Convert the patients into a folder of sites, and return those whose voxels differ from the benchmarks' copy.

    Raises:
        SourceError: A patient is missing or damaged, or `out` is in use. Nothing is left behind in `out`.
    """
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise SourceError(f"{out}: exists and is not an empty folder; nothing is overwritten, so choose another")
    differing = []
    with opened(source) as files:
        found = files_by_patient(files)
        if missing := [each.patient for each in patients if each.patient not in found]:
            raise SourceError(
                f"{source}: lacks {len(missing)} of the {len(patients)} patients, such as {', '.join(missing[:3])}; "
                "name the complete download, which has files such as "
                "kaggle_3m/TCGA_CS_4941_19960909/TCGA_CS_4941_19960909_1.tif"
            )
        out.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".incomplete-", dir=out) as staging:
            for each in patients:
                volumes = convert(*read_slices(each.patient, found[each.patient]))
                write_case(volumes, Path(staging, each.site), each.case)
                if checksum(volumes) != each.checksum:
                    differing.append(each)
            for site, count in Counter(each.site for each in patients).items():
                write_description(Path(staging, site), count)
                Path(staging, site).rename(out / site)
    return differing


@contextmanager
def opened(source: Path) -> Iterator[Files]:
    """Yield the files of a folder or a zip archive."""
    if source.is_dir():
        yield {path.relative_to(source).as_posix(): path.read_bytes for path in source.rglob("*.tif")}
        return
    if not source.exists():
        raise SourceError(f"{source}: there is no such file or folder")
    try:
        archive = zipfile.ZipFile(source)
    except (OSError, zipfile.BadZipFile) as error:
        raise SourceError(f"{source}: is no folder and no complete zip archive; {AGAIN}") from error
    with archive:
        yield {name: partial(archive.read, name) for name in archive.namelist()}


def files_by_patient(files: Files) -> dict[str, Files]:
    """Return each patient's files. The download holds every patient twice, so only the topmost folder counts."""
    folders: dict[str, PurePosixPath] = {}
    found: dict[str, dict[str, Callable[[], bytes]]] = defaultdict(dict)
    for name in sorted(files, key=lambda name: (name.count("/"), name)):
        path = PurePosixPath(name)
        match = FILE_NAME.fullmatch(path.name)
        if match and folders.setdefault(match["patient"], path.parent) == path.parent:
            found[match["patient"]][name] = files[name]
    return dict(found)


def read_slices(patient: str, files: Files) -> tuple[np.ndarray, np.ndarray]:
    """Return a patient's scan as (slice, row, column, channel), and its mask as (slice, row, column)."""
    scans: dict[int, np.ndarray] = {}
    masks: dict[int, np.ndarray] = {}
    for name, read in files.items():
        match = FILE_NAME.fullmatch(PurePosixPath(name).name)
        assert match is not None
        pictures = masks if match["mask"] else scans
        pictures[int(match["number"])] = read_picture(name, read, "L" if match["mask"] else "RGB")
    numbers = range(1, max(scans | masks) + 1)
    for kind, pictures in (("scan", scans), ("mask", masks)):
        if missing := [number for number in numbers if number not in pictures]:
            raise SourceError(f"{patient}: the {kind} lacks slice {missing[0]} of {len(numbers)}; {AGAIN}")
    sizes = {picture.shape[:2] for picture in (*scans.values(), *masks.values())}
    if len(sizes) > 1 or any(rows != columns or rows % 2 for rows, columns in sizes):
        raise SourceError(f"{patient}: the slices are not all squares of the same even size; {AGAIN}")
    return np.stack([scans[number] for number in numbers]), np.stack([masks[number] for number in numbers])


def read_picture(name: str, read: Callable[[], bytes], mode: str) -> np.ndarray:
    """Return the pixels of a TIFF file that must have Pillow's `mode`."""
    try:
        picture = Image.open(io.BytesIO(read()))
        picture.load()
    except (OSError, ValueError, EOFError, zipfile.BadZipFile, zlib.error) as error:
        raise SourceError(f"{name}: cannot be read; {AGAIN}") from error
    is_bilevel_mask = (mode, picture.mode) == ("L", "1")
    if picture.mode != mode and not is_bilevel_mask:
        raise SourceError(f"{name}: has pixels of the kind {picture.mode} instead of {mode}; {AGAIN}")
    return np.asarray(picture)


def convert(scan: np.ndarray, mask: np.ndarray) -> list[np.ndarray]:
    """Return the halved channels and then the mask, with axes that run to the right, the front and the head."""
    channels = [np.rint(halved(scan[..., number])) for number in range(len(CHANNELS))]
    tumour = halved(mask > 0) >= 0.5
    return [np.flip(volume.T, (0, 1)).astype(np.uint8) for volume in (*channels, tumour)]


def halved(slices: np.ndarray) -> np.ndarray:
    """Return the mean of each square of four pixels."""
    corners = [slices[:, row::2, column::2] for row in (0, 1) for column in (0, 1)]
    return np.mean(corners, axis=0)


def checksum(volumes: list[np.ndarray]) -> str:
    """Return the CRC-32 of a case's voxels."""
    return f"{zlib.crc32(np.stack(volumes).tobytes()):08x}"


def write_case(volumes: list[np.ndarray], site: Path, case: str) -> None:
    """Write a case's channels and mask in nnU-Net's layout."""
    columns, rows, slices = volumes[0].shape
    affine = np.diag([WIDTH_MM / columns, WIDTH_MM / rows, round(HEIGHT_MM / slices, 2), 1])
    names = [f"imagesTr/{case}_{number:04}.nii.gz" for number in range(len(CHANNELS))]
    for name, volume in zip([*names, f"labelsTr/{case}.nii.gz"], volumes, strict=True):
        image = nibabel.Nifti1Image(volume, affine)
        image.header.set_xyzt_units("mm")
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        nibabel.save(image, site / name)


def write_description(site: Path, cases: int) -> None:
    """Write a site's dataset.json."""
    description = {
        "channel_names": dict(enumerate(CHANNELS)),
        "labels": {"background": 0, "tumour": 1},
        "numTraining": cases,
        "file_ending": ".nii.gz",
        "oneCasePerPatient": True,
    }
    (site / "dataset.json").write_text(json.dumps(description, indent=1) + "\n", encoding="utf-8")


def main() -> None:
    """Convert the source that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("source", type=Path, help="the zip archive, its folder kaggle_3m, or a folder above that")
    parser.add_argument("out", type=Path, help="a new or empty folder")
    arguments = parser.parse_args()
    patients = listed_patients()
    try:
        differing = prepare(arguments.source, arguments.out, patients)
    except (SourceError, OSError) as error:
        sys.exit(f"error: {error}")
    for site, count in Counter(each.site for each in patients).items():
        print(f"{arguments.out / site}: {count} patients")
    if differing:
        names = ", ".join(each.patient for each in differing[:3])
        print(
            f"warning: {len(differing)} of {len(patients)} patients, such as {names}, have other voxels than in the "
            f"benchmarks, so your scores may differ; if you have not changed the files, {AGAIN}",
            file=sys.stderr,
        )
    else:
        print(f"All {len(patients)} patients have the same voxels as in the benchmarks.")
    print(f"\nNext:\n  fedward run {shlex.quote(str(arguments.out))}")


if __name__ == "__main__":
    main()
