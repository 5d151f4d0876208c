"""The folder in which a site keeps a job's model. The gateway writes it, and `fedward models` reads it."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

from pydantic import AwareDatetime, ConfigDict, Field, RootModel, ValidationError

from fedward_protocol.files import write_file
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Frozen, JobIdentity, Name
from fedward_protocol.plan.base import SmallestSize

RECEIPT = "receipt.json"
PLAN = "plan.json"
MODEL = "model.safetensors"
LOCAL = "local.safetensors"
SCORES = "scores.json"
GRID = "grid.json"
CASES = "cases.csv"
LABELS = "label-check.json"
LABELS_PAGE = "labels.html"
"""The file name of the HTML page that the command line renders from label-check.json. The gateway does not store it."""

FILES = (PLAN, MODEL, LOCAL, SCORES, CASES, LABELS, GRID)
"""The files that a kept model can have. The site's trainer adds the last five, which are not sent to the hub."""

Sha256 = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
Probability = Annotated[float, Field(ge=0, le=1)]


class _Stored(Frozen):
    """The base class of the JSON records that a site keeps with its models.

    It ignores unknown fields, so that the models can still be listed after a downgrade of Fedward.
    """

    model_config = ConfigDict(extra="ignore")


class KeptFile(_Stored):
    """A file's digest and length, and the round of the model that it belongs to."""

    sha256: Sha256
    nbytes: Annotated[int, Field(ge=0)]
    round: Annotated[int, Field(ge=0)]


class Receipt(_Stored):
    """A job's final model, and which files the site has of it.

    Attributes:
        model: The model's digest, length and round, as the hub announced them.
        needs_local: Whether the model is whole only with the site's values of `model.local`.
        files: The files that the site has stored completely, by name.
        problem: The code of the reason why the model's file is not in `files`; empty if there is no problem.
        thresholds: A classifier's decision thresholds, by the key of a class.
        smallest_sizes: A segmentation's smallest sizes, by region.
        sites: The sites that made the model; None if they were not recorded.
    """

    version: Literal[1] = 1
    job: JobIdentity
    site: Name
    dataset: Name
    plan_digest: Sha256
    received_at: AwareDatetime
    model: KeptFile
    needs_local: bool
    files: dict[str, KeptFile]
    problem: Annotated[str, Field(pattern=r"^[A-Za-z]*$")] = ""
    thresholds: dict[str, Probability] = Field({}, exclude_if=lambda value: not value)
    smallest_sizes: dict[str, SmallestSize] = Field({}, exclude_if=lambda value: not value)
    sites: ModelSites | None = Field(None, exclude_if=lambda value: value is None)

    def with_file(self, name: str, file: KeptFile) -> Receipt:
        """Return a copy of the receipt that lists one more complete file."""
        problem = "" if name == MODEL else self.problem
        return self.model_copy(update={"files": self.files | {name: file}, "problem": problem})

    def write(self, folder: Path) -> None:
        write_file(folder / RECEIPT, self.model_dump_json(by_alias=True, indent=2) + "\n")


class Score(_Stored):
    """A metric's mean at this site, and the number of values behind it."""

    mean: float
    count: int


class Scores(RootModel[dict[str, dict[str, Score]]]):
    """The contents of `scores.json`: the site's scores by split and then by metric."""


class Grid(_Stored):
    """The contents of `grid.json`: the channel onto whose grid the training scans were resampled."""

    resample_to: str


class Listing(_Stored):
    """The records of the models that a site keeps, newest first, and the folders whose record cannot be read."""

    models: tuple[Receipt, ...]
    unreadable: tuple[str, ...] = ()


def list_models(store: Path) -> Listing:
    """List the models that a site keeps in the folder `store`, which has a sub-folder with a receipt for each job."""
    receipts = []
    unreadable = []
    for path in sorted(store.glob(f"*/{RECEIPT}")):
        try:
            receipts.append(Receipt.model_validate_json(path.read_bytes()))
        except (OSError, ValidationError):
            unreadable.append(path.parent.name)
    receipts.sort(key=lambda receipt: receipt.received_at, reverse=True)
    return Listing(models=tuple(receipts), unreadable=tuple(unreadable))
