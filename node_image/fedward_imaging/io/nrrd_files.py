"""Read NRRD with pynrrd, including the segments that 3D Slicer and MITK name in its header."""

from __future__ import annotations

import bz2
import io
import math
import re
import zlib
from pathlib import Path
from typing import Any, BinaryIO
from xml.etree import ElementTree

import nrrd
import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import SAME_SIZE, Affine, Grid, VoxelSizeError, affine_of
from fedward_imaging.io.image_file import ImageFile, Segment, check_size, millimetres, unreadable, with_four_axes
from fedward_protocol.parsing.json_text import parse_json
from fedward_protocol.parsing.text import readable_text

MAX_HEADER_BYTES = 16 << 20
_WIDEST_VALUE = 8
"""The size in bytes of NRRD's widest voxel type."""
_SIGNS = {
    "right-anterior-superior": (1, 1, 1),
    "ras": (1, 1, 1),
    "left-anterior-superior": (-1, 1, 1),
    "las": (-1, 1, 1),
}
_LPS = (-1, -1, 1)
"""The axis signs of left-posterior-superior. As in ITK, they apply to any space that is not in `_SIGNS`."""


def read_nrrd(path: Path) -> ImageFile:
    """Read an NRRD file with its voxels, grid and segments. Axes that are not spatial become channels."""
    with path.open("rb") as stream:
        header = _read_header(stream)
        check_size(header["sizes"])
        values = _read_values(header, stream, path)
    axes = _spatial_axes(header)
    values = with_four_axes(np.moveaxis(values, axes, range(len(axes))), len(axes))
    is_colour = any(kind.lower() in ("rgb-color", "rgba-color") for kind in header.get("kinds", ()))
    if is_colour:
        values = values[..., :3]
    grid = Grid(values.shape[:3], _affine(header, axes))
    return ImageFile(values, grid, _units(header, axes)[0], segments=_segments(header), is_colour=is_colour)


def read_nrrd_grid(path: Path) -> Grid:
    """Return the shape and affine of an NRRD file, reading only its header."""
    with path.open("rb") as stream:
        header = _read_header(stream)
    axes = _spatial_axes(header)
    return Grid((*map(int, header["sizes"][axes]), 1)[:3], _affine(header, axes))


def read_segments(path: Path) -> tuple[Segment, ...]:
    """Return the segments that the header of an NRRD file lists, without reading its voxels.

    A missing or damaged file gives an empty result. `read_nrrd` raises the error later.
    """
    try:
        if not path.is_file():
            return ()
        with path.open("rb") as stream:
            return _segments(_read_header(stream))
    except Exception:  # noqa: BLE001 - a damaged header makes pynrrd raise anything
        return ()


def _read_header(stream: BinaryIO) -> dict[str, Any]:
    lines = []
    while line := stream.readline(MAX_HEADER_BYTES).strip():
        if stream.tell() >= MAX_HEADER_BYTES:
            raise unreadable(f"an NRRD header is longer than {MAX_HEADER_BYTES >> 20} MiB", "export the file again")
        # Given bytes, pynrrd drops all but ASCII from the names of segments.
        lines.append(readable_text(line))
    return dict(nrrd.read_header(iter(lines)))


def _read_values(header: dict[str, Any], stream: BinaryIO, path: Path) -> NDArray[Any]:
    """Read the voxels of an NRRD file, decompressing no more bytes than the sizes in its header allow.

    pynrrd by itself would decompress everything first, however large it is.
    """
    if header["encoding"] not in ("gzip", "gz", "bzip2", "bz2"):
        return np.asarray(nrrd.read_data(header, stream, str(path)))
    fields = {key.replace(" ", ""): value for key, value in header.items()}
    packed = (path.parent / fields.pop("datafile")).read_bytes() if "datafile" in fields else stream.read()
    packed = packed.split(b"\n", fields.pop("lineskip", 0))[-1]
    most = _WIDEST_VALUE * math.prod(map(int, header["sizes"])) + (MAX_HEADER_BYTES if fields.get("byteskip") else 1)
    is_gzip = header["encoding"].startswith("gz")
    unpacker = zlib.decompressobj(zlib.MAX_WBITS | 16) if is_gzip else bz2.BZ2Decompressor()
    unpacked = io.BytesIO(unpacker.decompress(packed, most))
    values = nrrd.read_data(fields | {"encoding": "raw"}, unpacked)
    if unpacked.read(1) or not unpacker.eof:
        raise ValueError("the voxels do not fit the header")
    return np.asarray(values)


def _spatial_axes(header: dict[str, Any]) -> list[int]:
    if "space directions" in header:
        steps = header["space directions"]
        is_spatial = [step is not None and bool(np.isfinite(step).all()) for step in steps]
    else:
        kinds = header.get("kinds", ["domain"] * header["dimension"])
        is_spatial = [kind.lower() in ("domain", "space", "???", "none") for kind in kinds]
    axes = [axis for axis, spatial in enumerate(is_spatial) if spatial]
    check_size(header["sizes"][axes])
    return axes[:3]


def _units(header: dict[str, Any], axes: list[int]) -> list[float]:
    names = header.get("space units", [])[:3]
    if not names and "units" in header:
        names = [header["units"][axis] for axis in axes]
    return [millimetres(name) for name in names] + [1.0] * (3 - len(names))


def _affine(header: dict[str, Any], axes: list[int]) -> Affine:
    if "space directions" in header:
        steps = np.array([header["space directions"][axis][:3] for axis in axes])
        if "spacings" in header:  # the format forbids both, and ITK refuses such a file
            lengths = np.linalg.norm(steps, axis=1)
            if (np.abs(np.abs(header["spacings"][axes]) - lengths) > SAME_SIZE * lengths).any():
                raise VoxelSizeError("space directions", "spacings")
    else:
        spacings = header.get("spacings", np.ones(header["dimension"]))
        steps = np.diag(np.nan_to_num(spacings[axes], nan=1.0))
    origin = header.get("space origin", np.zeros(3))[:3]
    space = re.sub(r"(-time|t)$", "", header.get("space", "").lower())
    factors = np.multiply(_SIGNS.get(space, _LPS), _units(header, axes))
    return np.diag([*factors, 1.0]) @ affine_of(steps, origin)


def _segments(header: dict[str, Any]) -> tuple[Segment, ...]:
    if slicer := _slicer_segments(header):
        return slicer
    # Older versions of MITK list the background too, as "Exterior".
    return tuple(segment for segment in (*_mitk_groups(header), *_mitk_layers(header)) if segment.value != 0)


def _mitk_groups(header: dict[str, Any]) -> list[Segment]:
    """Return the labels that MITK has listed as JSON."""
    groups = parse_json(_unescaped(header.get("org.mitk.multilabel.segmentation.labelgroups", "[]")))
    segments = []
    for layer, group in enumerate(groups):
        for label in group["labels"] or ():
            segments.append(Segment(str(label["name"]), layer, int(label["value"])))
    return segments


def _mitk_layers(header: dict[str, Any]) -> list[Segment]:
    """Return the labels that older versions of MITK have listed, each as an XML document."""
    segments = []
    for key, text in header.items():
        if match := re.fullmatch(r"org\.mitk\.label_(\d+)_\d+", key):
            if "<!DOCTYPE" in text:  # its entities could fill the memory
                raise ValueError("MITK writes no DOCTYPE")
            label = ElementTree.fromstring(_unescaped(text))  # noqa: S314 - without a DOCTYPE there are no entities
            properties = {each.get("key"): each[0].attrib for each in label if len(each)}
            segments.append(Segment(properties["name"]["value"], int(match[1]), int(properties["value"]["value"])))
    return segments


def _unescaped(text: str) -> str:
    """Restore the line breaks and backslashes in the value of a key, which pynrrd leaves escaped."""
    return re.sub(r"\\([n\\])", lambda match: "\n" if match[1] == "n" else "\\", text)


def _slicer_segments(header: dict[str, Any]) -> tuple[Segment, ...]:
    segments = []
    for key, name in header.items():
        if match := re.fullmatch(r"Segment(\d+)_Name", key):
            number = match[1]
            value = header.get(f"Segment{number}_LabelValue")
            # Older files give no values, and have one layer for each segment.
            layer: Any = header.get(f"Segment{number}_Layer", number if value is None else 0)
            segments.append(Segment(name, int(layer), None if value is None else int(value)))
    return tuple(segments)
