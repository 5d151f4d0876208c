"""Choose the labels for the shapes in an annotation tool's export if none of the shapes has a class."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from fedward_imaging.datasets.writing import differ_only_in_numbers
from fedward_import.importing.annotations.shapes import UNCLASSIFIED, Picture
from fedward_protocol.datasets.labels import label_name


class Objects:
    """Counts the classes and names of all shapes in an annotation tool's export, to decide which are the labels."""

    def __init__(self) -> None:
        self._classes: Counter[str] = Counter()
        self._pictures_by_name: Counter[str] = Counter()
        self._spellings: dict[str, str] = {}
        self._has_detections = False

    def add(self, picture: Picture) -> None:
        """Count the classes and names of an image's annotated shapes."""
        self._classes.update(shape.label for shape in picture.shapes)
        names = {self._spellings.setdefault(label_name(shape.name), shape.name) for shape in picture.shapes}
        self._pictures_by_name.update(sorted(names))
        self._has_detections |= any(shape.is_detection for shape in picture.shapes)

    @property
    def labels(self) -> Counter[str]:
        """For each label, the number of its shapes; or of its images, if the shapes' names serve as labels."""
        return self._pictures_by_name if self._are_names_labels else self._classes

    def labelled(self, picture: Picture) -> Picture:
        """Choose the shapes and labels of an image, if no object of the whole export has a class.

        If the export has QuPath detections, only those are kept. Otherwise the objects' names may become the labels. A
        note on the image says what was assumed.
        """
        if set(self._classes) != {UNCLASSIFIED} or not picture.shapes:
            return picture
        shapes = picture.shapes
        notes = list(picture.notes)
        if self._has_detections:
            shapes = [shape for shape in shapes if shape.is_detection]
            if len(shapes) < len(picture.shapes):
                notes.append("only detections are drawn, without the annotations around them; classify what counts")
        elif self._are_names_labels:
            shapes = [replace(shape, label=shape.name) for shape in shapes]
            notes.append("no object has a class, so their names are the labels")
        elif len(self._pictures_by_name) > 1:
            notes.append("objects with different names are joined into one label; to part them, give each a class")
        return replace(picture, shapes=shapes, notes=notes)

    @property
    def _are_names_labels(self) -> bool:
        """Whether the objects' names can serve as labels.

        Labels leave the site, and a name that only one image has may be a patient's.
        """
        names = self._pictures_by_name
        if set(self._classes) != {UNCLASSIFIED} or self._has_detections or "" in names:
            return False
        return len(names) > 1 and min(names.values()) > 1 and not differ_only_in_numbers(names)
