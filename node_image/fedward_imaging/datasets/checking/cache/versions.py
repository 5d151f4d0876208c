"""Identify the state of image files and of the code that reads them, without decoding anything."""

from __future__ import annotations

import hashlib
import importlib.metadata
import os
import re
from contextlib import suppress
from functools import cache
from pathlib import Path

from PIL import ImageFile

import fedward_imaging
from fedward_imaging.io.formats import DETACHED, ending_of
from fedward_imaging.io.reading import companions
from fedward_protocol.datasets.file_digests import file_state

_PACKAGES = ("fedward", "imagecodecs", "nibabel", "numpy", "pillow", "pynrrd", "scipy", "simpleitk", "tifffile")
_HEADER_BYTES = 1 << 16
_NAMES_DATA_FILE = re.compile(rb"(?im)^(?:ElementDataFile *=(?! *LOCAL\s)|data ?file:)")


def digest_of(*values: object) -> bytes:
    """Return the SHA-256 of values whose `repr` is complete, and the same in every process."""
    return hashlib.sha256(ascii(values).encode()).digest()


def file_version(image: Path) -> bytes | None:
    """Return a digest that changes with an image's files; None if they are unreadable, or could change unnoticed.

    Call it before reading the image.
    """
    try:
        files = [image, *companions(image)]
        if not all(each.is_file() and os.access(each, os.R_OK) for each in files):
            return None
        if len(files) == 1 and _has_voxels_elsewhere(image):
            return None
        states = list(map(file_state, files))
    except OSError:
        return None
    return None if None in states else digest_of(states)


def _has_voxels_elsewhere(image: Path) -> bool:
    ending = ending_of(image.name)
    if not ending.endswith((".mha", ".nrrd")):
        return ending in DETACHED or ending.startswith(".ome.")
    with image.open("rb") as file:
        return _NAMES_DATA_FILE.search(file.read(_HEADER_BYTES)) is not None


def reader_version() -> bytes:
    """Return a value that changes with the code that reads and measures scans."""
    # Many training scripts set this, and their process then accepts damaged images.
    return _installed_code() + bytes([bool(ImageFile.LOAD_TRUNCATED_IMAGES)])


@cache
def _installed_code() -> bytes:
    digest = hashlib.sha256()
    for package in _PACKAGES:
        with suppress(importlib.metadata.PackageNotFoundError):
            digest.update(digest_of(package, importlib.metadata.version(package)))
    # Between releases, the code changes while its version stays.
    for source in sorted(Path(fedward_imaging.__file__).parent.rglob("*.py")):
        with suppress(OSError):
            digest.update(source.read_bytes())
    return digest.digest()
