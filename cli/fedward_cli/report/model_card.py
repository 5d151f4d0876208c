"""`model-card.md`: data, method, privacy, scores and limits of a model, to pass on with it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fedward_autoconfig.training.methods import RULES_WITHOUT_A_MEAN
from fedward_cli.folders.model_history import unfitted_sites_by_job
from fedward_cli.records import MODEL_CARD
from fedward_cli.report import guarantees
from fedward_cli.report.content import Report
from fedward_cli.report.rendering import render
from fedward_cli.report.score_caveats import unit_notes
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.report.wording import healthy_share
from fedward_cli.runs import Run
from fedward_cli.tasks import unused_fields
from fedward_imaging.segmentation.postprocessing import regions_chosen_in
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.files import write_file
from fedward_protocol.plan import FedAvg, FedAvgM, Plan
from fedward_protocol.pretrained import PRETRAINED

_METHOD = (
    "model.initial",
    "model.local",
    "model.trainable",
    "transport.encoding",
    "model.script.entry",
    "aggregation.",
    "evaluation.",
    "privacy.",
    "seed",
    "data.splitSeed",
    "data.fitSplit",
    "data.smallTest",
    "data.fold.",
)
_BUILT_IN_METHOD = ("model.network.", "training.", "data.validationFraction", "data.testFraction", "data.classLevel")
"""The settings that the card lists only for built-in tasks, because other programs may ignore them."""


def write_model_card(report: Report) -> None:
    """Write `model-card.md` into the run's folder. It contains neither pictures nor paths."""
    run, result = report.run, report.result
    wanted = _METHOD + _BUILT_IN_METHOD if result.is_built_in else _METHOD
    method = {name: value for name, value in report.settings.items() if name.startswith(wanted)}
    if run.is_linear_head and method.get("aggregation.algorithm") == "FedAvg":
        del method["aggregation.algorithm"]  # it only carries the gradients, as a note says
    privacy = [
        [
            site.name,
            ", ".join(report.filters.get(site.name, ())) or "none",
            f"{site.spent_epsilon:.3g}" if site.spent_epsilon else UNKNOWN,
            guarantees.guarantee(site, result),
        ]
        for site in result.sites
    ]
    text = render(
        "model-card.md.jinja",
        report=report,
        result=result,
        is_fitted_anew=bool(run.is_linear_head and result.model and result.model.round),
        unfitted_ancestors=_unfitted_ancestors(run),
        method=Table(["setting", "value"], list(method.items())),
        notes=list(_method_notes(run)),
        privacy=Table(["site", "filters", "ε of filters, all jobs", "guarantee in this job"], privacy),
        limits=[*report.limits, *unit_notes(report.board, result)],
    )
    write_file(run.folder / MODEL_CARD, text)


def _unfitted_ancestors(run: Run) -> dict[str, tuple[str, ...]]:
    try:
        return unfitted_sites_by_job(run.files.weights.readlink())
    except OSError:  # only a local run that started from weights has this link, and only its owner can read it
        return {}


def _method_notes(run: Run) -> Iterator[str]:
    """Yield how updates were combined, where the first weights came from, and which post-processing applies."""
    folder, result = run.files, run.result
    plan = run.plan
    if plan is None:
        return
    yield from _aggregation_notes(plan)
    if healthy := result.sites_with(Trait.NO_FINDINGS):
        yield f"The sites without findings ({', '.join(healthy)}) together {healthy_share(result)}."
    if plan.model.network and plan.model.network.pretrained:
        yield f"The encoder was pretrained: {PRETRAINED[plan.model.network.pretrained].credit()}."
    if not (plan.training.largest_component and folder.model.exists()):
        return
    if chosen := regions_chosen_in(folder.model, plan):
        if plan.has_component_vote:
            cause = "which improved the validation Dice"
        elif plan.rounds.count:
            cause = "as the job has asked"
        else:
            cause = "as in the job that trained it"
        if share := plan.training.component_share:
            yield (
                f"The model removes each connected component of {', '.join(chosen)} that has less than {share:.0%} "
                f"of the largest one's size, {cause}. It therefore misses a much smaller second structure."
            )
        else:
            yield (
                f"The model keeps only the largest connected component of {', '.join(chosen)}, {cause}. "
                "It therefore cannot segment a second, separate structure with that label."
            )
    else:
        yield (
            "The model keeps all connected components, because training.largestComponent applies only if the sites' "
            "validation shows a gain."
        )


def _aggregation_notes(plan: Plan) -> Iterator[str]:
    """Yield the weights of the sites and the server's momentum, which the settings leave out if they are defaults."""
    if not plan.rounds.count:
        return
    rule = plan.aggregation
    if has_exact_head(plan):
        yield "The linear head was fitted with L-BFGS, using one gradient per site and round."
    elif isinstance(rule, FedAvg):
        yield "The server used no momentum."
    if plan.training.proximal and "training.proximal" not in unused_fields(plan):
        yield _proximal_note(plan)
    if isinstance(rule, FedAvgM):
        yield f"The server used a momentum of {rule.server_momentum:g}."
    if len(plan.training_sites) > 1:
        yield _weighting(plan)
    if shares := plan.training.step_shares:
        yield _shares_note(shares)


def _proximal_note(plan: Plan) -> str:
    method = f"FedProx (Li et al., 2020) with μ = {plan.training.proximal:g}"
    if plan.model.script:
        return f"The job asked for {method}, which applies only if the program adds that term to its loss."
    return f"The sites trained with {method}."


def _weighting(plan: Plan) -> str:
    rule = plan.aggregation
    exponent = getattr(rule, "weight_exponent", None)
    if rule.algorithm in RULES_WITHOUT_A_MEAN or exponent == 0:
        return "The sites were not weighted by their sizes."
    unit = "training patients" if plan.training.differential_privacy else "training cases"
    weight = f"its number of {unit}" if plan.model.is_built_in else "the number of samples that it reported"
    if cap := plan.weight_cap:
        weight += f", up to {cap:,}"
    if exponent not in (None, 1):
        weight += f", to the power {exponent:g}"
    return f"Each site was weighted by {weight}."


def _shares_note(shares: Mapping[str, float]) -> str:
    slowed = ", ".join(f"{site} {share:.0%}" for site, share in shares.items())
    return f"Some sites took only about this share of their steps in a round: {slowed}."
