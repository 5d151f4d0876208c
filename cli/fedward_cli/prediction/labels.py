"""Choose the value of each region in predicted label maps."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.label_values import read_label_values
from fedward_cli.folders.migrations import with_label_names
from fedward_cli.folders.trained_model import TrainedModel, data_folders_of
from fedward_cli.records import LABELS
from fedward_imaging.datasets.opening import find_labels
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.prediction.label_values import values_in
from fedward_protocol.datasets.label_values import outermost_first
from fedward_protocol.plan import Data, LabelValue
from fedward_protocol.reasons import RefusedError

_BRATS_ENHANCING = {"brats2018": 4, "brats2021": 4, "brats2023": 3}
_REMEDY = "for your dataset's values, add --labels-from DATASET or --label REGION=VALUE"


@dataclass(frozen=True, slots=True)
class Labels:
    """The label values of the regions in a predicted label map.

    Attributes:
        data: The job's `data` section, which defines the regions. If a bundle lacks their labels, these
            can come from a dataset.
        values: Each region's label value, in painting order: a later region covers an earlier one.
        source: The origin of the values, for messages.
        warnings: What had to be assumed.
    """

    data: Data
    values: tuple[LabelValue, ...]
    source: str
    warnings: tuple[str, ...] = ()


def choose_labels(model: TrainedModel, given: Sequence[str], dataset: Path | None) -> Labels:
    """Choose the integer value that each region gets in the predicted label maps.

    The values come from `--label` (`given`) or `--labels-from` (`dataset`). Without these, they come from the model's
    files, its training data or a convention, in that order.

    Raises:
        InputError: the options or the run's files do not fit the model.
    """
    if given and dataset:
        raise InputError("--label and --labels-from both set the values; give one of them")
    if given:
        labels = Labels(model.plan.data, tuple(map(_parse_label, given)), "--label")
    elif dataset:
        try:
            labels = _from_dataset(model, dataset, "auto")
        except RefusedError as error:
            raise InputError(f"--labels-from {dataset}: {error}; or set the values with --label") from error
    else:
        labels = _stored(model) or _from_training_data(model) or _by_convention(model.plan.data)
    _check_regions(labels)
    if not model.has_label_names and labels.data.regions is None:
        doubt = (
            "this bundle of version 0.1 is read as a default BraTS model; if its job listed wt, tc and et under "
            "data.regions, wt and et come out swapped: name the run's folder instead"
        )
        labels = replace(labels, warnings=(*labels.warnings, doubt))
    return labels


def show_values(values: Iterable[LabelValue]) -> str:
    return ", ".join(f"{each.region}={each.value}" for each in values)


def _parse_label(text: str) -> LabelValue:
    region, _, value = text.partition("=")
    try:
        return LabelValue(region=region, value=int(value))
    except ValueError as error:
        raise InputError(f"--label {text}: write REGION=VALUE with a value of 1 to 65535, such as liver=5") from error


def _check_regions(labels: Labels) -> None:
    known = region_names(labels.data)
    named = [each.region for each in labels.values]
    if not named:
        raise InputError(f"{labels.source}: names no region; {_REMEDY}")
    for region in named:
        if region not in known:
            raise InputError(f"{labels.source}: the model has no region {region}, only {', '.join(known)}")
        if named.count(region) > 1:
            raise InputError(f"{labels.source}: names {region} twice; give each region one value")


def _stored(model: TrainedModel) -> Labels | None:
    data = model.plan.data
    if data.label_values:
        return Labels(data, data.label_values, "the model")
    if model.run is None or (values := read_label_values(model.run.out)) is None:
        return None
    return Labels(data, values, str(model.run.out / LABELS))


def _from_dataset(model: TrainedModel, dataset: Path, layout: str) -> Labels:
    folder = find_labels(dataset.parent if dataset.name == "dataset.json" else dataset, layout)
    data = model.plan.data
    if not model.has_label_names:
        data = with_label_names(data, folder.labels)
    return Labels(data, values_in(folder, data), str(dataset))


def _from_training_data(model: TrainedModel) -> Labels | None:
    if model.run is None:
        return None
    found = []
    for dataset in data_folders_of(model.run).values():
        try:
            found.append(_from_dataset(model, dataset, model.plan.data.format))
        except RefusedError:
            continue  # moved or changed since the run
    if not found:
        return None
    first = found[0]
    others = [each for each in found if set(each.values) != set(first.values)]
    warnings = (f"{each.source} has other label values ({show_values(each.values)}); {_REMEDY}" for each in others)
    return replace(first, warnings=tuple(warnings))


def _by_convention(data: Data) -> Labels:
    if regions := data.regions:
        order = outermost_first({region: regions[region] for region in region_names(data)})
        values = {region: number for number, region in enumerate(order, 1)}
        source = "numbering the regions"
    else:
        values = {"wt": 2, "tc": 1, "et": _BRATS_ENHANCING.get(data.format, 3)}
        source = "the convention of BraTS " + ("2023" if values["et"] == 3 else "2018 to 2021")
    is_certain = data.regions is None and data.format in _BRATS_ENHANCING
    warnings = () if is_certain else (f"the model has no label values, so they come from {source}; {_REMEDY}",)
    painted = tuple(LabelValue(region=region, value=value) for region, value in values.items())
    return Labels(data, painted, source, warnings)
