"""Read the GeoJSON that QuPath exports for one image. A pixel belongs to a polygon if its centre lies inside."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from pydantic import AliasChoices, Field

from fedward_imaging.datasets import IGNORE
from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.outlines import fill
from fedward_import.importing.annotations.shapes import (
    LINES_LEFT_OUT,
    UNCLASSIFIED,
    AnnotationError,
    Patch,
    Picture,
    Record,
    Shape,
    Size,
    checked_points,
    draw_line,
    parse,
    read_document,
)

_DETECTIONS = ("detection", "cell", "PathDetectionObject", "PathCellObject")
"""QuPath's object types for detections. Up to QuPath 0.2, a feature's id held its type."""


class _Plane(Record):
    z: int = 0
    t: int = 0


class _Geometry(Record):
    type: str
    coordinates: Sequence[Any] = ()
    geometries: Sequence[_Geometry] = ()
    plane: _Plane = _Plane()


class _Polygon(Record):
    coordinates: list[list[tuple[float, float]]] = Field(min_length=1)


class _Line(Record):
    coordinates: list[tuple[float, float]]


class _Class(Record):
    name: str = ""
    names: list[str] | None = None


class _Properties(Record):
    classification: _Class | list[str] | str | None = None
    name: Any = None
    kind: Any = Field(None, validation_alias=AliasChoices("objectType", "object_type"))
    children: list[_Feature] = Field([], alias="childObjects")


class _Feature(Record):
    geometry: _Geometry | None
    id: Any = None
    properties: _Properties | None = None
    nucleus: Any = Field(None, alias="nucleusGeometry")


class _File(Record):
    features: list[_Feature]


def read_qupath(path: Path, line_width: int | None = None) -> list[Picture]:
    """Read a GeoJSON file from QuPath, and return a list of one entry: the image that the file is named after.

    The file may hold a GeoJSON feature collection, a list of features, or a single feature. Lines are drawn
    `line_width` pixels wide, and are left out if that is None.
    """
    document = read_document(path)
    if not isinstance(document, dict) or "features" not in document:
        document = {"features": document if isinstance(document, list) else [document]}
    shapes = []
    notes = []
    for feature in _with_children(parse(_File, document).features):
        label = _label(feature)
        if label.endswith("*"):  # such as Region*, which QuPath does not measure either
            notes.append("objects of a class that ends in * are left out")
            continue
        if feature.nucleus:
            notes.append("cells are filled as a whole, and their nuclei are left out")
        about = feature.properties or parse(_Properties, {})
        name = str(about.name or "").strip()
        shape = partial(Shape, label, name=name, is_detection=(about.kind or feature.id) in _DETECTIONS)
        for part in _parts(feature.geometry) if feature.geometry else ():
            if part.type == "Polygon":
                shapes.append(shape(partial(_draw, part.coordinates)))
            elif part.type == "LineString" and line_width:
                line = parse(_Line, {"coordinates": part.coordinates})
                shapes.append(shape(partial(draw_line, line.coordinates, line_width)))
            elif part.type == "LineString":
                notes.append(LINES_LEFT_OUT)
            else:
                notes.append(f"a shape of the kind {part.type[:32]} has no area, and is left out")
    return [Picture(path.stem, shapes, notes=notes)]


def _with_children(features: Iterable[_Feature]) -> Iterator[_Feature]:
    for feature in features:
        yield feature
        yield from _with_children(feature.properties.children if feature.properties else ())


def _label(feature: _Feature) -> str:
    given = feature.properties.classification if feature.properties else None
    if isinstance(given, _Class):
        given = given.names or given.name
    name = ": ".join(given) if isinstance(given, list) else given
    return IGNORE if name == "Ignore*" else name or UNCLASSIFIED


def _parts(geometry: _Geometry) -> Iterator[_Geometry]:
    if geometry.plane.z or geometry.plane.t:
        raise AnnotationError("objects lie on a later slice or time point; annotate each plane as an image of its own")
    if geometry.type == "MultiPolygon":
        yield from (parse(_Geometry, {"type": "Polygon", "coordinates": rings}) for rings in geometry.coordinates)
    elif geometry.type == "GeometryCollection":
        for member in geometry.geometries:
            yield from _parts(member)
    else:
        yield geometry


def _draw(coordinates: Sequence[Any], size: Size) -> Patch:
    """Fill a polygon whose first ring is the outline and whose other rings are holes.

    The centre of QuPath's first pixel is at 0.5.
    """
    rings = [checked_points(ring, size) - 0.5 for ring in parse(_Polygon, {"coordinates": coordinates}).coordinates]
    try:
        filled = fill(rings, is_traced=False, is_xor=True)
    except DicomError:
        raise AnnotationError("an outline is too large to be filled; cut the image into tiles") from None
    return Patch(filled.pixels.T, *filled.corner.tolist())
