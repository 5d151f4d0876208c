"""The commands for stored models: `models`, with `get`, `export`, `resend` and `strip`."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from fedward_cli.commands.options import Namespace
from fedward_cli.commands.terminal import warn
from fedward_cli.errors import FAILED, InputError, printable

SiteNamespace = Annotated[
    str | None, typer.Option("--namespace", "-n", help="Namespace of the site. Default: kubectl's current namespace.")
]
From = Annotated[
    Path | None,
    typer.Option(
        "--from", metavar="DIR", help="Read from a gateway's state folder, such as a backup, instead of the cluster."
    ),
]


def register(app: typer.Typer) -> None:
    """Add the command group `models` to the CLI."""
    group = typer.Typer()
    group.callback(invoke_without_command=True)(models)
    group.command("list")(models)
    group.command()(get)
    group.command()(export)
    group.command()(resend)
    group.command(hidden=True)(strip)
    app.add_typer(group, name="models")


def models(
    context: typer.Context,
    namespace: SiteNamespace = None,
    folder: From = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print each model's receipt as JSON.")] = False,
) -> None:
    """List the models that a hospital has received, newest first."""
    if context.invoked_subcommand is not None:
        if namespace or folder or as_json:
            raise InputError(f"write the options after `models {context.invoked_subcommand}`")
        return
    from fedward_cli.models.listing import show_models
    from fedward_cli.models.stores import open_store
    from fedward_protocol.findings import Finding

    listing = open_store(namespace, folder).listing()
    for name in listing.unreadable:
        message = f"the receipt in models/{name} is damaged, or from a newer Fedward"
        warn(Finding(code="ReceiptUnreadable", message=message, remedy="restore it, or upgrade").line())
    if as_json:
        typer.echo(listing.model_dump_json(by_alias=True, indent=2))
    elif listing.models:
        typer.echo(printable(show_models(listing.models)))
    else:
        typer.echo("This site keeps no model yet. It receives one when a job completes.")


def get(
    name: Annotated[str, typer.Argument(metavar="JOB", help="Name of the job, or its ID in `fedward models`.")],
    out: Annotated[Path, typer.Option(metavar="DIR", help="A new or empty folder.")],
    namespace: SiteNamespace = None,
    folder: From = None,
    weights: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Use the researcher's model.safetensors, if the site did not receive the model."
        ),
    ] = None,
) -> None:
    """Copy a received model and the hospital's own scores into a folder for `fedward predict`.

    Exits with 1 if the hospital's local layers are missing. The other files are still written.
    """
    from fedward_cli.folders.permissions import output_folder
    from fedward_cli.folders.site_copy import is_stripped_copy, read_plan, write_folder
    from fedward_cli.models.listing import choose_model
    from fedward_cli.models.stores import open_store
    from fedward_cli.models.summary import describe
    from fedward_cli.report.label_check import write_page
    from fedward_protocol.findings import Finding
    from fedward_protocol.kept_models import LABELS, LOCAL

    store = open_store(namespace, folder)
    with output_folder(out):
        receipt = write_folder(store, choose_model(store.listing().models, name), out, weights)
    write_page(out / LABELS, read_plan(out), receipt.site, out)
    typer.echo(printable("\n".join(describe(receipt, out))))
    if weights and is_stripped_copy(weights, receipt):
        unproven = Finding(
            code="OriginalUnproven",
            message=f"{weights} is intact and names this model as its original, but only the researcher's word shows "
            "that it has the weights that this site scored",
            remedy="to rule out other weights, ask for `fedward models resend`",
        )
        warn(unproven.line())
    if receipt.needs_local and LOCAL not in receipt.files:
        warn("error: the model is incomplete: the trainer has not handed over its values of model.local; see its log")
        raise typer.Exit(FAILED)


def export(
    model: Annotated[
        Path, typer.Argument(metavar="MODEL", help="A run folder, a bundle, or a folder from `models get`.")
    ],
    out: Annotated[Path, typer.Option(metavar="BUNDLE", help="A new folder.")],
) -> None:
    """Write a new bundle of a stored model, with which it predicts without Fedward. No scans are needed."""
    from fedward_cli.folders.bundles import WEIGHTS
    from fedward_cli.folders.stripping import disclosure_warning
    from fedward_cli.models.exported_bundle import export_bundle

    export_bundle(model, out)
    typer.echo(printable(f"wrote {out}"))
    if disclosure := disclosure_warning(out / WEIGHTS):
        warn(disclosure.line())
    if (out / "load.py").exists():
        script = shlex.quote(str(out / "load.py"))
        typer.echo(printable(f"MONAI's tools read models/model.pt; write it with: python {script}"))


def resend(
    name: Annotated[str, typer.Argument(metavar="JOB", help="Name of a FederatedJob that has completed.")],
    site: Annotated[str, typer.Option(metavar="NAME", help="The site that did not receive the model.")],
    namespace: Namespace = None,
) -> None:
    """At the hub, print a job that sends the final model to a site that was offline when training ended.

    fedward models resend liver --site north -n research | kubectl apply -f -
    """
    from fedward_cli.models.resend import delivery_job, find_completed
    from fedward_protocol.parsing.yaml_text import dump_all

    job, plan = find_completed(name, namespace)
    typer.echo(dump_all([delivery_job(job, plan, site)]), nl=False)


def strip(
    model: Annotated[
        Path,
        typer.Argument(
            metavar="MODEL", help="A run folder, a bundle, a folder from `models get`, or a .safetensors file."
        ),
    ],
    out: Annotated[Path, typer.Option(metavar="COPY", help="A new folder, or a new file if MODEL is a file.")],
) -> None:
    """Copy a model without the stored statistics that reveal whose scans it was trained on.

    This removes the covariance from models of version 0.5, and the gradients and exact means from a linear head.
    Predictions do not change. If MODEL is a run folder, only its bundle is copied.
    """
    from fedward_cli.models.stripped_copy import write_stripped_copy

    if removed := write_stripped_copy(model, out):
        typer.echo(printable(f"wrote {out} without {' and '.join(removed)}; {model} is unchanged, so keep it private"))
    else:
        typer.echo(printable(f"wrote {out}; the copied weights had no such statistics to remove"))
    typer.echo("Weights that were trained without differential privacy can still reveal who took part.")
