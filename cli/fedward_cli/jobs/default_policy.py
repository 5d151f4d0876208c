"""Say what a hospital's default policy would change about a job on `--site` folders, which have no policy."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace

from fedward_cli.errors import InputError
from fedward_cli.folders.run import plan_fields
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.job_file import JobFile
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan

UNDER_DEFAULT = "under a hospital's default policy"
_MAX_VALUE_LENGTH = 60


def with_default_policy(job: JobFile) -> JobFile:
    """Return a job whose folders count as hospitals that share statistics, and have the default `minCases`."""
    policies = {}
    for site, policy in job.policies.items():
        privacy = policy.spec.privacy.model_copy(update={"min_cases": USUAL_MIN_CASES})
        datasets = tuple(each.model_copy(update={"share": "statistics"}) for each in policy.spec.datasets)
        spec = policy.spec.model_copy(update={"privacy": privacy, "datasets": datasets})
        policies[site] = policy.model_copy(update={"spec": spec})
    return replace(job, policies=policies, has_own_folders=False)


def forecast(given: JobFile, local: JobFile) -> Iterator[str]:
    """Yield the lines on how a job would differ at hospitals from `local`, which is `given` as configured here."""
    try:
        job = configure_job(with_default_policy(given), lambda _: None)
        plan = job.plan()
        causes = () if local.unknown_data else job.unknown_data
    except InputError as error:
        causes = tuple(error.messages)
    if causes:
        yield from (cannot_be_planned(cause).line() for cause in causes)
        return
    yield describe_changes(local.plan(), plan)
    yield from (each.line(f"{UNDER_DEFAULT}: {each}") for each in job.outlook(plan).warnings())
    if given.job.spec.model.auto:
        yield "note: a hub plans only from the hospitals that set share: statistics, which is not the default"


def cannot_be_planned(cause: str) -> Finding:
    """Return the warning that hospitals with the default policy would leave a job without a plan."""
    return Finding(code="NoPlanByDefault", message=f"{UNDER_DEFAULT}, {cause}")


def describe_changes(local: Plan, at_hospitals: Plan) -> str:
    """Return a note with each setting that the default policy changes."""
    before = plan_fields(local)
    after = plan_fields(at_hospitals)
    changed = {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}
    if at_hospitals.aggregation.is_secure and local.training.weight_cap is None:
        changed.discard("training.weightCap")  # it only keeps secure aggregation from limiting a site's weight
    note = f"note: {UNDER_DEFAULT}, no score or count of fewer than {USUAL_MIN_CASES} patients leaves a site"
    if at_hospitals.sums_tests:
        note += " outside the secure sum of the tests"
    if not changed:
        return f"{note}, and no setting changes"
    lines = (f"  {name}: {_show(after.get(name))} instead of {_show(before.get(name))}" for name in sorted(changed))
    return "\n".join((f"{note}, and these settings change:", *lines))


def _show(value: object) -> str:
    text = "unset" if value is None else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _MAX_VALUE_LENGTH else f"{text[: _MAX_VALUE_LENGTH - 1]}…"
