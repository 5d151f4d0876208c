"""Arguments and options that several commands share."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.errors import InputError
from fedward_protocol.manual import manual_command


class EffortLevel(StrEnum):
    QUICK = "quick"
    FULL = "full"


Source = Annotated[
    Path | None,
    typer.Argument(
        help="A job file (YAML), a training program (.py), your own MONAI bundle, or a folder of sites from `data "
        "split`. If you give only data, Fedward configures a built-in model automatically."
    ),
]
Arguments = Annotated[list[str] | None, typer.Argument(help="Arguments to pass to the training program, after --.")]
Sites = Annotated[
    list[str] | None,
    typer.Option(
        "--site",
        metavar="NAME=DIR",
        help="A site's name and data folder. Omit NAME= to give a folder of sites. Replaces the sites in the job file.",
    ),
]
ExternalSites = Annotated[
    list[str] | None,
    typer.Option(
        "--external-site",
        metavar="NAME=DIR",
        help="An external test site, which evaluates the final model but does not train.",
    ),
]
Lesion = Annotated[
    str | None,
    typer.Option(metavar="LABEL", help="With --target, classify the lesion that has this label in the masks."),
]
Targets = Annotated[
    list[str] | None,
    typer.Option(
        "--target",
        metavar="COLUMN",
        help="Train a classifier on this column of each site's labels.csv, instead of a segmentation model. Use "
        "COLUMN=CLASS,CLASS to list the classes. With two classes, the second is the positive one.",
    ),
]
TestFraction = Annotated[
    float | None, typer.Option(help="Fraction of each site's patients to hold out as a test set for the final model.")
]
TrainAlone = Annotated[
    bool,
    typer.Option(
        "--train-alone",
        help="Also train a baseline on each site's own data, and compare it with the federated model on that site's "
        "test set.",
    ),
]
Rounds = Annotated[int | None, typer.Option(help="Number of federated rounds. Fewer rounds mean less training.")]
Overrides = Annotated[
    list[str] | None,
    typer.Option(
        "--set",
        metavar="FIELD=VALUE",
        help="Set a job field, as in --set training.localSteps=20. "
        f"`{manual_command('docs/reference/resources.md')}` lists all fields.",
    ),
]
Include = Annotated[
    list[str] | None,
    typer.Option(
        metavar="PATTERN",
        help="Text files in the program's folder to send to the sites with it, such as 'configs/*.yaml'.",
    ),
]
Root = Annotated[
    Path | None,
    typer.Option(metavar="DIR", help="Root folder of the program's project. Imports and --include are relative to it."),
]
Namespace = Annotated[
    str | None,
    typer.Option("--namespace", "-n", help="Namespace of the FederatedJob. Default: kubectl's current namespace."),
]
Effort = Annotated[
    EffortLevel | None,
    typer.Option(help="Compute budget of an automatically configured job. Default: full with a GPU, quick without."),
]
Job = Annotated[str, typer.Argument(metavar="JOB", help="Name of a FederatedJob, or the --out folder of a local run.")]


def is_folder(job: str, cluster_option: object) -> bool:
    """Return whether the command's argument `job` is the folder of a local run, and not the name of a FederatedJob.

    A folder counts only if `cluster_option`, the value of an option such as `--namespace`, is not set.
    """
    if Path(job).is_dir() and not cluster_option:
        if (Path(job) / "run" / "plan.json").exists() or (Path(job) / "result.json").exists():
            return True
        raise InputError(f"{job}: is not the --out folder of a run; for a FederatedJob of this name add -n NAMESPACE")
    if "/" in job and Path(job).is_dir():
        raise InputError(f"{job}: is a folder, but --out and --namespace are for a job on a cluster; leave them out")
    if "/" in job:
        raise InputError(f"{job}: there is no such folder")
    return False
