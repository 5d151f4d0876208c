"""`fedward run --save`: write a job for a cluster."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_autoconfig.classification.targets import is_only_alphabetical
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.default_policy import cannot_be_planned, describe_changes, with_default_policy
from fedward_cli.jobs.findings import in_full
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.lost_parts import lost_parts
from fedward_cli.jobs.portability import IMAGE_GUIDE
from fedward_operator.hub.planning import given_fields
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.parsing import yaml_text

_MAX_ANNOTATION_BYTES = 200_000
"""The JSON size above which a job needs server-side apply.

Client-side apply copies an object into an annotation of at most 256 KiB, and escapes more than Python does.
"""


def configure_for_hub(job: JobFile, say: Callable[[str], None]) -> JobFile:
    """Choose the settings of a job on `--site` folders as a hub would, for hospitals with the default `minCases`.

    The folders may be mere samples of the hospitals' data, so one that is too small for that only causes a warning.

    Raises:
        InputError: a site has no usable data, or the sites do not fit each other or the job.
    """
    local = configure_job(job, say, runs_here=False)
    try:
        configured = configure_job(with_default_policy(_with_targets_of(job, local)), lambda _: None, runs_here=False)
        causes = configured.unknown_data
    except InputError as error:
        causes = tuple(error.messages)
    if causes:
        for cause in () if local.unknown_data else causes:
            say(cannot_be_planned(cause).line())
        return local
    with suppress(InputError):  # saving reports what is wrong with the job
        say(describe_changes(local.plan(), configured.plan()))
    return configured


def _with_targets_of(job: JobFile, local: JobFile) -> JobFile:
    """List the classes that were found in the folders, because a hospital would not name its rare ones."""
    targets = given_fields(local.job.spec)["data"].get("targets")
    if local.configuration is None or not targets:
        return job
    spec = given_fields(job.job.spec)
    listing = job.with_spec(spec | {"data": spec["data"] | {"targets": targets}})
    copied = listing.ordered_targets - local.ordered_targets
    return replace(listing, unordered_targets=job.unordered_targets | copied)


def check_no_policy_is_lost(file: Path) -> None:
    """Refuse to overwrite a file with policies, because a saved job never contains them."""
    try:
        documents = yaml_text.load_all(file.read_bytes()) if file.is_file() else ()
        has_policies = any(isinstance(each, dict) and each.get("kind") == "SitePolicy" for each in documents)
    except yaml_text.YamlError:
        has_policies = b"SitePolicy" in file.read_bytes()
    if has_policies:
        raise InputError(f"--save {file}: this would delete the SitePolicies in that file; choose another name")


def save_job(job: JobFile, file: Path) -> str:
    """Write a job and its code to `file` as a Kubernetes manifest, and return a text with the commands to run next.

    Raises:
        InputError: no hub could run the job, or the file would choose a positive class by the alphabet.
    """
    if job.policies and (job.code or not job.job.spec.model.config_map):
        job.check_substitutes(job.plan())
    if job.job.spec.built_in_task:
        _check_positive_classes(job)
    job = _with_initial_targets(job)
    try:
        file.write_text(job.manifest(), encoding="utf-8")
    except FileNotFoundError as error:
        raise InputError(f"--save {file}: there is no folder {file.parent}") from error
    name = shlex.quote(str(file))
    external = job.job.spec.evaluation.external_sites or ()
    flags = {
        site: "--external-site" if site in external else "--site" for site in job.job.spec.sites.names or ("NAME",)
    }
    folders = " ".join(f"{flag} {site}=DIR" for site, flag in flags.items())
    options = "" if "namespace" in job.job.metadata.model_fields_set else " -n NAMESPACE"
    if len(json.dumps(job.documents)) > _MAX_ANNOTATION_BYTES:
        options += " --server-side"
    steps = [f"fedward run {name} {folders}"]
    if not replace(job, policies={}).needs_hub:  # the file contains no policies
        steps.append(f"fedward review {name}")
    steps.append(f"kubectl apply{options} -f {name}")
    return "\n".join((f"wrote {file}. Next:", *(f"  {step}" for step in steps), *_conditions(job)))


def _check_positive_classes(job: JobFile) -> None:
    """Refuse to list two classes in an order that nobody has chosen, because a file's second class is positive."""
    for target in job.job.spec.data.targets or ():
        classes = target.classes or ()
        is_open = len(classes) == 2 and is_only_alphabetical(*classes)
        if is_open and class_name(target.name) not in job.ordered_targets:
            first, second = classes
            raise InputError(
                f"--save: the file must say whether {first} or {second} is the positive class of {target.name}; "
                f"name that one last, as in --target {shlex.quote(f'{target.name}={first},{second}')}"
            )


def _with_initial_targets(job: JobFile) -> JobFile:
    """Name the classes of `model.initial`, which a hub cannot read from the weights on a volume."""
    targets = job.earlier.plan.data.targets if job.earlier else None
    data = job.job.spec.data
    if not targets or data.learns_from_masks or data.is_unlabelled or job.job.spec.training.initial_targets:
        return job
    spec = given_fields(job.job.spec)
    named = [{"name": target.name, "classes": list(target.classes or ())} for target in targets]
    return job.with_spec(spec | {"training": spec.get("training", {}) | {"initialTargets": named}})


def _conditions(job: JobFile) -> Iterator[str]:
    spec = job.job.spec
    yield f'Each hospital must offer a dataset "{spec.data.dataset}"; name another with --set data.dataset=NAME.'
    gpu = spec.resources.gpu
    if gpu is None or not gpu.most:
        yield "The job asks for no GPU. To train on GPUs, add --set resources.gpu.count=1 before hospitals approve it."
    if job.configuration and not job.unknown_data:
        auto = job.configuration.given.get("model", {}).get("auto")
        advice = "" if auto is None or auto.get("effort") == "full" else "; for GPUs, save it with --effort full"
        yield f"The file contains the choices for these folders{advice}."
        yield from (f"note: {each}" for each in lost_parts(job.configuration.choices))
    findings = job.site_data.unsolved(spec.data.modalities) if job.site_data else []
    yield from in_full(findings)
    if job.unknown_data:
        yield (
            "The program must load its files by itself. If it needs federation.cases() instead, run fedward plan "
            "with the same program and sites to see what is missing."
        )
    yield from (each.line() for each in job.cautions())
    if job.weights and spec.model.script:
        yield (
            "A hub cannot read model.initial.file. Remove it, and let the program load the weights from the job's "
            f"image, as in {IMAGE_GUIDE}. For the model of a job at that hub, set model.initial.job."
        )
    elif job.weights:
        yield (
            "A hub cannot read model.initial.file. For the model of a job at that hub, set model.initial.job. "
            "Otherwise ask its administrator to put the weights on a volume: model.initial.persistentVolumeClaim."
        )
