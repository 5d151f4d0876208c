"""Find the jobs that have used a patient. The name is turned into its pseudonym on this machine."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from fedward_cli.cluster import gateway
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.local.cohorts import key_file
from fedward_node.gateway.records import uses_of
from fedward_protocol.datasets.cohort import PatientUse, key_id, pseudonym

_CAVEAT = "Jobs without a cohort are not listed, and the name must be spelt exactly as in the data set."


def at_hospital(name: str, namespace: str | None) -> list[str]:
    """Return the answer's lines."""
    key = gateway.cohort_key(namespace)
    return [*_lines(gateway.ask(namespace, "patient", pseudonym(key, name)), key), _CAVEAT]


def in_run(name: str, out: Path) -> list[str]:
    """Return the answer's lines for each site of a local run.

    Raises:
        InputError: the folder has no run with cohorts.
    """
    folder = Folder(out)
    if not key_file(folder).exists():
        raise InputError(f"--from {out}: has no cohorts; name the --out folder of a run")
    key = key_file(folder).read_bytes()
    answers = {site: uses_of(folder.gateway(site), pseudonym(key, name)) for site in folder.read_plan().sites}
    return [*(f"{site}: {line}" for site, answer in answers.items() for line in _lines(answer, key)), _CAVEAT]


def _lines(answer: dict[str, Any], key: bytes) -> Iterator[str]:
    for use in map(PatientUse.model_validate, answer["uses"]):
        job = use.record.job
        cases = f"{use.cases} case{'' if use.cases == 1 else 's'}"
        left = "; has opted out since" if use.has_left else ""
        since = f"from {use.record.fixed_at:%Y-%m-%d}"
        yield f"{job.namespace}/{job.name} on {use.record.dataset}, {since}: {cases} for {use.part}{left}"
    if not answer["uses"]:
        yield "no job's cohort has this patient"
    if set(answer["keys"]) - {key_id(key)}:
        yield "warning: some cohorts were fixed with an earlier key, and cannot be searched without it"
