"""List a dataset's folder once, and read each of its declarations once."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar, cast

from fedward_imaging.datasets.description import DESCRIPTION, Description, parse_description, read_description
from fedward_imaging.datasets.parsing.files import image_files
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.walking import walk_folders
from fedward_protocol.reasons import Reason, RefusedError

_Content = TypeVar("_Content")


@dataclass(frozen=True, eq=False)
class Snapshot:
    """The files that a folder had at one moment. All steps that read a dataset share one, and so cannot disagree.

    Attributes:
        files: The files at any depth, sorted, without hidden ones and a file system's `lost+found`.
        lost: The broken links that are not named like an image. Each may have been a folder or a declaration.
        unopened: The number of sub-folders that cannot be opened, such as a link to a folder outside the mounted
            volume. The `lost` links count too.
        layout: The job's `data.format`.
    """

    root: Path
    files: Sequence[Path] = field(default=(), repr=False)
    lost: Sequence[Path] = ()
    unopened: int = 0
    layout: str = "auto"
    _assumed: Description | None = field(default=None, repr=False)
    _contents: dict[Hashable, Any] = field(default_factory=dict, repr=False)
    _readable: set[Path] = field(default_factory=set, repr=False)

    @classmethod
    def take(cls, root: Path, layout: str = "auto") -> Snapshot:
        """List a folder.

        Raises:
            RefusedError: DATASET_EMPTY, or DATASET_UNREADABLE if the folder itself cannot be opened or is too deep.
        """
        _check_folder(root)
        files: list[Path] = []
        errors: list[OSError] = []
        for folder, names in walk_folders(root, errors.append):
            files += [folder / name for name in names if not name.startswith(".")]
        # A broken link to an image is a file of its case that cannot be read.
        lost = {path for path in files if not ending_of(path.name) and not os.access(path, os.F_OK)}
        found = [path for path in files if path not in lost] if lost else files
        return cls(root, found, sorted(lost), len(errors) + len(lost), layout)

    @cached_property
    def images(self) -> list[Path]:
        """The image files, without those such as CASE.nii that lie beside CASE.nii.gz."""
        return image_files(self.files)

    @cached_property
    def description(self) -> Description:
        """The least deeply nested dataset.json, or an empty description if there is none.

        Raises:
            RefusedError: DATASET_FORMAT_UNKNOWN if it is invalid, or if several are equally deep.
        """
        if self._assumed:
            return self._assumed
        paths = self.topmost_descriptions(self.files)
        if len(paths) > 1:
            cause = "the folder holds several datasets with a dataset.json each"
            raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, "give the folder of one of them")
        return self.read(read_description, paths[0]) if paths else Description(self.root)

    def topmost_descriptions(self, files: Sequence[Path]) -> list[Path]:
        """Return those of `files` that are named dataset.json and lie least deep."""
        paths = [path for path in files if path.name == DESCRIPTION]
        if self.layout.startswith("brats"):
            # Converted datasets below a BraTS release do not describe it.
            paths = [path for path in paths if path.parent == self.root]
        depth = min((len(path.parts) for path in paths), default=0)
        return [path for path in paths if len(path.parts) == depth]

    def read(self, reader: Callable[..., _Content], path: Path, *arguments: Hashable) -> _Content:
        """Return `reader(path, *arguments)`. Later calls get the same value, or the same `RefusedError`."""
        key = (reader, path, arguments)
        if key not in self._contents:
            try:
                self._contents[key] = reader(path, *arguments)
                self._readable.add(path)
            except RefusedError as refused:
                self._contents[key] = refused
        if isinstance(self._contents[key], RefusedError):
            raise self._contents[key]
        return cast("_Content", self._contents[key])

    def has_read(self, path: Path) -> bool:
        """Return whether some reader has read a file without an error."""
        return path in self._readable

    def without(self, ignored: Collection[Path]) -> Snapshot:
        """Return the folder as if it lacked some files."""
        return replace(self, files=[path for path in self.files if path not in ignored]) if ignored else self

    def assuming(self, fields: Mapping[str, Any]) -> Snapshot:
        """Return the folder as if its dataset.json had these fields too.

        Raises:
            RefusedError: DATASET_FORMAT_UNKNOWN if they make it invalid.
        """
        document = {**self.description.document, **fields}
        return replace(self, _assumed=parse_description(self.description.folder, document))


def _check_folder(root: Path) -> None:
    try:
        if not any(root.iterdir()):
            raise FileNotFoundError
    except (FileNotFoundError, NotADirectoryError):
        cause = "the dataset's folder is missing or empty"
        raise RefusedError(Reason.DATASET_EMPTY, cause, "check the volume's path") from None
    except OSError as error:
        detail = f"the dataset's folder cannot be opened ({type(error).__name__})"
        raise RefusedError(Reason.DATASET_UNREADABLE, detail) from error
