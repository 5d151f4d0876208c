"""What a run produces: `result.json`, the report, and the model with a bundle or the program that loads it."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from typing import Any, Literal

from fedward_cli.folders.bundles import WEIGHTS, write_files, write_monai_bundle
from fedward_cli.folders.fold_tests import write_fold_tests
from fedward_cli.folders.grid_channel import write_grid_channel
from fedward_cli.folders.run import Attempt, Folder
from fedward_cli.folders.stripping import strip_weights
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.observation import losses
from fedward_cli.observation.final_scores import final_model, final_scores
from fedward_cli.observation.observe import History
from fedward_cli.observation.problems import missing_scores, problems_of_training
from fedward_cli.records import (
    METRICS,
    ROUNDS,
    LabelVerdict,
    ModelRecord,
    Network,
    Problem,
    Result,
    SiteResult,
)
from fedward_cli.records.class_orders import with_given_orders
from fedward_cli.records.metrics import means
from fedward_cli.records.patients import named_counts
from fedward_cli.tasks import commands_for, commands_of
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.datasets.patient_counts import read_counts
from fedward_protocol.files import digest_file, replacing
from fedward_protocol.label_check.verdicts import NOT_JUDGED, not_reported
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout
from fedward_protocol.tied_tensors import count_parameters
from fedward_protocol.wire import federation_pb2 as pb

State = Literal["Running", "Completed", "Failed", "Stopped"]


@dataclass(frozen=True, slots=True)
class Ending:
    """How and when a run ended. `parameters` is the number of the model's parameters."""

    state: State
    finished_at: datetime | None = None
    failure: Problem | None = None
    problems: tuple[Problem, ...] = ()
    parameters: int = 0


def result_of(
    attempt: Attempt, history: History, started_at: datetime, ending: Ending, image: str | None = None
) -> Result:
    """Summarise a run so far. `image` is the job's own trainer image, which its plan does not name."""
    plan, status = attempt.plan, history.status
    model = final_model(status)
    sites = tuple(_site(name, plan, history, model.round if model else -1, ending, image) for name in plan.sites)
    task = plan.model.built_in_task
    record = commands_for(task).describe(plan, status.thresholds) if task else None
    task_field: dict[str, Any] = {task.name: record} if task else {}
    final = final_scores(plan, history, sites, record, has_ended=ending.state != "Running")
    problems = problems_of_training(plan, history, ending.problems)
    if ending.state == "Completed":
        problems += missing_scores(plan, history, final, record.scored_regions if record else ())
    return Result(
        state=ending.state,
        name=plan.job.name,
        namespace=plan.job.namespace,
        federation=plan.federation,
        network=_network(plan, image),
        **task_field,
        seed=plan.seed,
        attempt=attempt.number,
        software=f"fedward {version('fedward')}",
        plan_digest=plan.digest().hex(),
        started_at=started_at,
        finished_at=ending.finished_at,
        rounds_planned=plan.rounds.count,
        rounds_done=max(history.closed, default=0),
        ended_early=status.ended_early,
        metric=plan.evaluation.metric,
        direction=plan.evaluation.direction,
        model=_model(model, plan, status, ending.parameters) if model else None,
        metrics=final.metrics,
        score=final.score,
        scores=final.scores,
        partial_scores=tuple(score for split in final.splits for score in split.partial),
        summed_test=final.summed_test,
        has_derived_scores=True,
        heterogeneity=tuple(each for split in final.splits for each in split.heterogeneity()),
        roc=tuple(curve for split in final.splits for curve in split.roc()),
        size_roc=tuple(curve for split in final.splits for curve in split.size_roc()),
        calibration=tuple(curve for split in final.splits for curve in split.calibration()),
        mistakes=tuple(cell for split in final.splits for cell in split.mistakes()),
        subgroups=final.subgroups,
        sites=sites,
        nbytes_up=sum(site.nbytes_up for site in sites),
        nbytes_down=sum(site.nbytes_down for site in sites),
        aggregate_seconds=sum(closed.aggregate_seconds for closed in history.closed.values()),
        failure=ending.failure,
        problems=tuple(problems),
    )


def _model(model: pb.ModelRef, plan: Plan, status: pb.JobStatus, parameters: int) -> ModelRecord:
    return ModelRecord(
        round=model.round,
        digest=model.digest.hex(),
        nbytes=model.nbytes,
        parameters=parameters,
        sites=ModelSites.read(status.best_sites, plan) if status.HasField("best_sites") else None,
    )


def _network(plan: Plan, image: str | None) -> Network:
    """Copy the settings that a result records from the plan."""
    network = plan.model.network
    return Network(
        name=network.name if network else "MONAI bundle" if plan.model.bundle else "",
        local_epochs=plan.training.local_epochs,
        modalities=plan.data.modalities if network else (),
        aggregation=plan.aggregation.algorithm,
        is_secure=plan.aggregation.is_secure,
        filters=tuple(each.name for each in plan.privacy.filters),
        patient_privacy=_patient_privacy(plan),
        score_loss=losses.of_scores(plan),
        runs_foreign_code=plan.model.runs_foreign_code(image),
        quorum=plan.rounds.quorum,
        colluding_sites=shared.colluding_sites if (shared := shared_noise.settings_of(plan)) else 0,
        has_initial_weights=plan.model.initial is not None,
        ancestors=plan.ancestors,
        may_lack_channels=bool(plan.training.channel_dropout),
        has_local_tensors=bool(plan.model.local),
        keeps_last_model=plan.keeps_last_model,
        masks=str(network.args.get("folder")) if network and network.is_given_masks else "",
        is_validated_once=_is_validated_once(plan),
        sample_fraction=plan.evaluation.sample_fraction if plan.compares_on_samples else None,
    )


def _is_validated_once(plan: Plan) -> bool:
    """Return whether only one trained model is validated, so that the validation cannot have chosen it."""
    if plan.model.initial or not plan.rounds.count:
        return False
    return not any(plan.validates(number) for number in range(1, plan.rounds.count))


def _patient_privacy(plan: Plan) -> str:
    settings = plan.training.differential_privacy
    if settings is None or plan.model.network is None:
        return ""
    strength = f"ε = {settings.target_epsilon:g}" if settings.target_epsilon else f"noise {settings.noise_multiplier:g}"
    return f"{strength}, δ = {settings.delta:g}"


def _site(name: str, plan: Plan, history: History, model_round: int, ending: Ending, image: str | None) -> SiteResult:
    status = next((each for each in history.status.sites if each.name == name), pb.SiteStatus(name=name))
    records = [record for record in history.records if record.site == name]
    releases = [record.release for record in records if record.release is not None]
    # A site disconnects after the end; it has finished if it took part in the last round or the test.
    last = max(history.closed, default=0)
    took_part = any(record.round == last for record in records) or any(site == name for site, _ in history.tests)
    has_finished = history.status.state == "Completed" and took_part
    measured = [record.metrics for record in records if record.evaluated_round == model_round and record.metrics]
    if plan.compares_on_samples:  # the score of a sample must not pass for that of all patients
        validation = history.validation_of_best().get(name)
        measured = [means(validation.metrics)] if validation else []
    refused = sum(record.update.is_refused for record in records if record.update)
    test = next((each for (site, _), each in history.tests.items() if site == name), pb.Evaluation())
    state = Reason.GPU_BUSY.value if status.waits_for_gpu else status.state
    return SiteResult(
        name=name,
        state="Finished" if has_finished else state,
        is_external=plan.is_external(name),
        training_cases=status.training_cases,
        validation_cases=status.validation_cases,
        skipped_cases=status.skipped_cases,
        set_aside_cases=status.set_aside_cases,
        traits=tuple(status.traits),
        label_check=_label_check(status.label_check, plan, ending, name not in history.status.best_sites.missing),
        rounds=sum(name in closed.sites for closed in history.closed.values()) - refused,
        metrics=measured[-1] if measured else {},
        nbytes_up=sum(record.nbytes_up for record in records),
        nbytes_down=sum(record.nbytes_down for record in records),
        refusals=status.refusals,
        spent_epsilon=max((release.spent_epsilon for release in releases), default=0.0),
        delta=max((release.delta for release in releases), default=0.0),
        meaningful=bool(releases) and releases[-1].meaningful,
        # The number of patients costs seconds of accounting, so it waits for the end.
        patient_loss=losses.of_patients(plan, status.training_cases if ending.state != "Running" else 0, image),
        update_loss=losses.of_updates(releases),
        unsuitable_scans=dict(sorted(test.summaries.unsuitable_scans.items())),
        patients=named_counts(read_counts(status.patients, plan), plan),
    )


def _label_check(reported: pb.LabelVerdict, plan: Plan, ending: Ending, is_fitted: bool) -> LabelVerdict | None:
    if reported.reason:
        return LabelVerdict(
            reason=reported.reason,
            detail=reported.message,
            statement=reported.statement,
            remedy=reported.remedy,
            is_compared=reported.is_compared,
            is_of_sample=reported.is_of_sample,
        )
    if ending.state == "Completed" and plan.model.is_built_in and not plan.only_tests:
        verdict = not_reported(plan) if is_fitted else NOT_JUDGED
        return LabelVerdict(
            reason=verdict.code, detail=verdict.message, statement=verdict.statement, remedy=verdict.remedy
        )
    return None


def deliver(folder: Folder, plan: Plan, status: pb.JobStatus, fetched: Path | None = None) -> int:
    """Write the best model (or the last, if none was evaluated) with a bundle or the program that loads it.

    Args:
        folder: the run's folder.
        plan: the plan of the job.
        status: the aggregator's last status.
        fetched: the model of a job in a cluster; None to read the local aggregator's.

    Returns:
        The number of parameters.

    Raises:
        RefusedError: WRONG_DIGEST, the file is not the model that the aggregator announced.
        OSError: a file cannot be read or written.
    """
    if plan.scores_masks:
        return 0
    model = status.best if status.HasField("best") else status.latest
    source = fetched or folder.aggregator / "models" / f"{model.round:05d}.safetensors"
    if digest_file(source).digest != model.digest:
        raise RefusedError(Reason.WRONG_DIGEST, f"{source} is not round {model.round}'s model")
    if has_exact_head(plan):  # further rounds take the solver's memory from the aggregator's own file
        strip_weights(source, folder.model)
    else:
        with source.open("rb") as file, replacing(folder.model) as copied:
            shutil.copyfileobj(file, copied)
    if plan.model.script:
        write_files(folder.out / "program", plan.model.script.paths())
    elif commands := commands_of(plan):
        commands.write_bundle(folder, plan, status.thresholds)
        fitted = [site for site in plan.training_sites if site not in status.best_sites.missing]
        trained_on = [path for site, path in data_folders_of(folder).items() if site in fitted]
        write_grid_channel(folder.bundle, plan, trained_on)
    else:
        write_monai_bundle(folder, plan)
    whole = folder.model if plan.model.script else folder.bundle / WEIGHTS
    return count_parameters(Layout.read(whole))


def with_delivered_file(result: Result, folder: Folder, plan: Plan) -> Result:
    """Return the result with the digest and size of the model file that `deliver` has written.

    Only a linear head's file differs from the aggregator's model, because statistics are removed from it. The
    aggregator's digest is then kept as `announced_digest`.
    """
    if result.model is None or not has_exact_head(plan):
        return result
    file = digest_file(folder.model)
    fields = {"digest": file.digest.hex(), "nbytes": file.nbytes, "announced_digest": result.model.digest}
    return result.model_copy(update={"model": result.model.model_copy(update=fields)})


def write_ended_job(
    folder: Folder,
    attempt: int,
    started_at: datetime | None,
    ending: Ending,
    observations: Iterable[pb.Observation],
    model: Path | None,
    image: str | None = None,
    lists_classes: bool = True,
) -> Path:
    """Fill the folder of a job that has ended in a cluster like that of a local run, and return its report.

    Args:
        folder: The run's folder, which contains the job's plan. Its records are overwritten.
        attempt: The number of the job's last attempt.
        started_at: When the job started; None if that is unknown.
        ending: How the job ended. A failure in the job's history takes precedence over `ending.failure`.
        observations: The job's history, the status first.
        model: The final model, which is copied.
        image: The job's own trainer image, if it names one.
        lists_classes: Whether the job has listed its classes itself, and not left them to `model.auto`.

    Raises:
        InputError: The plan is damaged.
        RefusedError: WRONG_DIGEST, the model is not the one that the aggregator announced.
        OSError: A file cannot be read or written.
    """
    from fedward_cli.report import write_report
    from fedward_cli.report.findings import write_result

    folder.attempt.write_text(json.dumps({"attempt": attempt}))
    for name in (METRICS, ROUNDS):
        (folder.out / name).unlink(missing_ok=True)
    plan, history = folder.read_plan(), History(folder.out)
    for observation in observations:
        history.take(observation)
    status, failure = history.status, ending.failure
    if failure and status.HasField("failure"):
        failure = Problem(reason=status.failure.reason, detail=status.failure.message, round=status.round)
    parameters = deliver(folder, plan, status, model) if model else 0
    ending = replace(ending, failure=failure, parameters=parameters)
    started_at = started_at or ending.finished_at or datetime.now(UTC)
    write_fold_tests(folder, plan, history.tests)
    result = result_of(Attempt(plan, attempt), history, started_at, ending, image)
    if model:
        result = with_delivered_file(result, folder, plan)
    if lists_classes:
        result = with_given_orders(result)
    write_result(folder.out, result.model_copy(update={"fetched": True}))
    return write_report(folder.out)
