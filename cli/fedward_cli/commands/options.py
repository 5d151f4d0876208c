"""Arguments and options that several commands share."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.errors import InputError


class EffortLevel(StrEnum):
    QUICK = "quick"
    FULL = "full"


Source = Annotated[
    Path | None,
    typer.Argument(
        help="A job file (YAML), a training program (.py), your own MONAI bundle, or a folder of sites such as "
        "`data split` writes. Without one of the first three, a built-in task is configured from the sites' data."
    ),
]
Arguments = Annotated[list[str] | None, typer.Argument(help="Arguments of the training program, after --.")]
Sites = Annotated[
    list[str] | None,
    typer.Option(
        "--site",
        metavar="NAME=DIR",
        help="A site and its data, or without NAME= a folder of sites; replaces the sites in the job file.",
    ),
]
ExternalSites = Annotated[
    list[str] | None,
    typer.Option("--external-site", metavar="NAME=DIR", help="A site that only scores the delivered model."),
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
        help="Classify by this column of each site's labels.csv, instead of segmenting. COLUMN=CLASS,CLASS also lists "
        "the classes; of two, the second is positive.",
    ),
]
TestFraction = Annotated[
    float | None, typer.Option(help="Share of each site's patients on which only the delivered model is scored.")
]
TrainAlone = Annotated[
    bool, typer.Option("--train-alone", help="Each site also trains alone, and compares both on its test patients.")
]
Rounds = Annotated[int | None, typer.Option(help="Number of rounds. Fewer make the training shorter.")]
Overrides = Annotated[
    list[str] | None,
    typer.Option(
        "--set",
        metavar="FIELD=VALUE",
        help="Change a field listed in docs/reference/resources.md: --set training.localSteps=20",
    ),
]
Include = Annotated[
    list[str] | None,
    typer.Option(metavar="PATTERN", help="Text files in the program's folder that travel with it: 'configs/*.yaml'"),
]
Root = Annotated[
    Path | None,
    typer.Option(metavar="DIR", help="Top folder of the program's project, from which imports and --include start."),
]
Namespace = Annotated[
    str | None, typer.Option("--namespace", "-n", help="Namespace of the FederatedJob; kubectl's default if left out.")
]
Effort = Annotated[
    EffortLevel | None,
    typer.Option(help="Size and length of automatic training. Default: full with a GPU, quick without."),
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
    if "/" in job:
        raise InputError(f"{job}: there is no such folder")
    return False
