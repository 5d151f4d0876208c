"""The plan's `model`: a network, a bundle or a script."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Annotated

from pydantic import Field, JsonValue

from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import DEFAULT_NETWORK, network_named, network_names
from fedward_protocol.plan.base import Frozen, is_unset
from fedward_protocol.pretrained import WeightsName
from fedward_protocol.tasks import BUNDLE_PROGRAM, BuiltInTask, TaskName, built_in_task

BATCH_NORMS = "*.bn*"
"""The pattern in `model.local` that asks for FedBN (Li et al., 2021)."""

GIVEN_MASKS = "GivenMasks"
"""Stands for the network in a local evaluation of a folder of masks.

Its arguments are `folder`, `digest` and `external`, which lists the sites that are external to `--patients-of`.
"""
_MASKS_PROGRAM = "fedward_node.trainer.programs.given_masks"

INCLUDED_PATH = r"^[-_a-zA-Z0-9][-._a-zA-Z0-9]*(/[-_a-zA-Z0-9][-._a-zA-Z0-9]*)*$"
"""The pattern of a path in `script.include`. No part begins with a dot, so it cannot leave the program's folder."""

_OWN_NETWORKS = ", ".join(network_names(lambda row: not (row.is_in_monai or row.task.has_targets)))
_CLASSIFIERS = " or ".join(network_names(lambda row: row.task.has_targets))
_PRETRAINED_NETWORKS = ", ".join(network_names(lambda row: row.weights))

TensorPatterns = Annotated[
    tuple[Annotated[str, Field(min_length=1, max_length=256)], ...], Field(min_length=1, max_length=64)
]


class Network(Frozen):
    """A network, by name, trained with a built-in task."""

    name: Annotated[
        str,
        Field(
            max_length=64,
            description=f"Class of monai.networks.nets, {_OWN_NETWORKS}, or {_CLASSIFIERS} to classify",
        ),
    ] = DEFAULT_NETWORK.name
    args: Annotated[
        dict[str, JsonValue],
        Field(description="Keyword arguments of the class; channels and classes follow from the data where left out"),
    ] = {}
    pretrained: WeightsName | None = Field(
        None, exclude_if=is_unset, description=f"Public weights to start from, for {_PRETRAINED_NETWORKS}"
    )

    @property
    def row(self) -> BuiltInNetwork:
        """The network's properties, from the table of networks."""
        return network_named(self.name)

    @property
    def is_given_masks(self) -> bool:
        return self.name == GIVEN_MASKS

    def slice_axis(self, dimensions: int) -> int | None:
        """Return the axis along which a 2D network slices a volume; None for 2D images and for other networks."""
        axis = self.args.get("slice_axis", 2)
        has_slices = self.row.slices and self.args.get("spatial_dims", dimensions) == 3
        return axis if has_slices and isinstance(axis, int) and axis in range(3) else None


class Bundle(Frozen):
    """A MONAI bundle: text by ConfigMap key, see `fedward_protocol.bundle`."""

    files: dict[str, str]


class ScriptOptions(Frozen):
    """How a training program is started."""

    entry: Annotated[
        str, Field(min_length=1, max_length=512, description="The file to run: a key of the ConfigMap, or a path")
    ] = "train.py"
    args: Annotated[
        tuple[Annotated[str, Field(max_length=1024)], ...], Field(max_length=64, description="Command-line arguments")
    ] = ()
    processes: Annotated[
        int, Field(ge=1, le=16, description="Processes at each site, one per GPU; above 1 torchrun starts them")
    ] = 1
    include: (
        Annotated[
            tuple[Annotated[str, Field(max_length=253, pattern=INCLUDED_PATH)], ...],
            Field(
                max_length=256,
                description="Paths of further files, whose keys in the ConfigMap have dots for slashes; "
                "the program then runs in its own folder",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)


class Script(ScriptOptions):
    """A training program: Python that uses the `fedward` module."""

    files: dict[str, str] = {}
    """Text by key of the ConfigMap; empty where the trainer image holds the program."""

    def paths(self) -> dict[str, str]:
        """Return the texts by path. Keys have no slashes: `models.unet.py` stands for `models/unet.py`."""
        included = {each.replace("/", "."): each for each in self.include or ()}

        def path(key: str) -> str:
            if key in included:
                return included[key]
            is_module = key.endswith(".py") and key != self.entry
            return key.removesuffix(".py").replace(".", "/") + ".py" if is_module else key

        return {path(key): text for key, text in self.files.items()}


class Model(Frozen):
    """What is trained: a network with a built-in task, a MONAI bundle, or a training program."""

    task: TaskName | None = Field(None, exclude_if=is_unset)
    """The built-in task. None stands for segmentation, unless the job has a bundle or a script."""
    network: Network | None = None
    bundle: Bundle | None = None
    script: Script | None = None
    initial: Annotated[
        str | None,
        Field(pattern=r"^[0-9a-f]{64}$", description="SHA-256 of the weights to start from; None: random weights"),
    ] = None
    local: Annotated[
        tuple[Annotated[str, Field(min_length=1, max_length=256)], ...],
        Field(max_length=64, description="Shell patterns of tensors that each site keeps to itself, such as head.*"),
    ] = ()
    trainable: TensorPatterns | None = Field(
        None,
        exclude_if=is_unset,
        description="Shell patterns of the only tensors that training changes; the others get no noise, and stay out "
        "of secure aggregation",
    )

    def is_local(self, tensor: str) -> bool:
        """Return whether a tensor stays at the site."""
        return any(fnmatchcase(tensor, pattern) for pattern in self.local)

    def may_change(self, tensor: str) -> bool:
        """Return whether training may change a tensor: it is trainable, or stays at the site."""
        return any(fnmatchcase(tensor, pattern) for pattern in (*(self.trainable or ("*",)), *self.local))

    @property
    def built_in_task(self) -> BuiltInTask | None:
        """The task that trains the model, or None for a bundle or a script."""
        return built_in_task(self.task, has_own_code=not self.is_built_in)

    @property
    def is_built_in(self) -> bool:
        """Whether a built-in task trains the model."""
        return not (self.bundle or self.script)

    @property
    def network_row(self) -> BuiltInNetwork:
        """The properties of the network that a built-in task trains, from the table of networks."""
        return self.network.row if self.network else DEFAULT_NETWORK

    @property
    def is_probe(self) -> bool:
        """Whether a built-in task trains only a linear head for each pixel, on frozen features."""
        return self.is_built_in and self.network_row.is_probe

    @property
    def sums_all_patients(self) -> bool:
        """Whether a site's differentially private update comes from one noisy sum over all its patients in each round.

        Only then can the sites divide the noise among them under secure aggregation.
        """
        task = self.built_in_task
        return task is not None and (task.shares_noise or self.is_probe)

    def runs_foreign_code(self, image: str | None) -> bool:
        """Return whether the job runs code that the researcher supplies: a script, a MONAI bundle or a trainer image.

        Fedward cannot verify the differential privacy of such code, so the ε that it reports is only a claim.

        Args:
            image: the job's own trainer image, if it names one. Such an image can replace a built-in task.
        """
        return not self.is_built_in or image is not None

    @property
    def program_module(self) -> str:
        """The Python module that trains the model if the job has no script: a built-in task's, or that for bundles."""
        if self.network and self.network.is_given_masks:
            return _MASKS_PROGRAM
        task = self.built_in_task
        return task.program if task else BUNDLE_PROGRAM
