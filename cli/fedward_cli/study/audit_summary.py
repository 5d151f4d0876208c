"""Summarise an audit log of any release by job and by month."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import astuple, dataclass, field, fields
from pathlib import Path
from typing import Any

from rich.filesize import decimal

from fedward_cli.privacy.wording import shown
from fedward_cli.report.rendering import render
from fedward_cli.study.audit_protection import Protection
from fedward_cli.study.pages import plain
from fedward_node.gateway.audit_log.audit import Verification, read_records
from fedward_node.gateway.integrity.continuity import identify_update, is_charged
from fedward_protocol.crashes import CrashPlace
from fedward_protocol.files import write_file
from fedward_protocol.privacy.loss import Loss
from fedward_protocol.spreadsheets import csv_text

PAGE = "summary.html"
RELEASES = "releases.csv"
EVENTS = "events.csv"

Facts = Mapping[str, Any]

_SCORES = ("metrics", "histograms", "marked_sizes", "noisy", "label_check", "main_scores")
_CHANGES = {
    "left": "opted out",
    "waiting": "new cases not used",
    "missing": "cases missing",
    "changed_scans": "cases with changed scans",
    "changed_labels": "cases with changed labels",
    "unknown_opt_outs": "opt-outs that name nobody or are unclear",
    "other_split": "held-out cases in another split",
}


@dataclass(slots=True)
class Period:
    """The totals of the updates, scores and statistics that a hospital sent in one month for one job.

    What was sent outside any job is totalled for each dataset instead. A repeated transfer counts once.
    """

    month: str
    job: str
    job_uid: str
    dataset: str
    updates: int = 0
    update_bytes: int = 0
    scores: int = 0
    statistics: int = 0
    spent_epsilon: float | None = None
    spent_epsilon_of_patients: float | None = None
    spent_delta: float | None = None
    spent_delta_of_patients: float | None = None
    scores_without_noise: int = 0
    has_unbounded_updates: bool = False
    """Whether an update without patient-level differential privacy was sent, which voids the ε of the patients."""
    unit: str = "patient"
    """What that ε holds for: only a "case", once a job has run without declared patients."""

    @property
    def privacy_loss(self) -> str:
        """The ε that the dataset had spent after the month's last update or noisy scores, as text."""
        parts = [_rated(self.spent_epsilon, self.spent_delta)] if self.spent_epsilon else []
        if self.spent_epsilon_of_patients and self.has_unbounded_updates:
            parts.append("per patient no guarantee, because of earlier updates without one")
        elif self.spent_epsilon_of_patients:
            parts.append(f"per {self.unit} {_rated(self.spent_epsilon_of_patients, self.spent_delta_of_patients)}")
        return "; ".join(parts) or ("no guarantee" if self.updates else "")


@dataclass(slots=True)
class Job:
    """What the audit log records about one job: its events, its approver and its privacy protection."""

    name: str
    dataset: str
    statement: Mapping[str, str] = field(default_factory=dict)
    history: list[tuple[str, str]] = field(default_factory=list)
    approver: str | None = None
    has_sent: bool = False
    has_cohort: bool = False
    protection: Protection = field(default_factory=Protection)


class Summary:
    """Groups the records of one audit log, given in their order, by job and by month."""

    def __init__(self, records: Iterable[Facts]) -> None:
        self.site = ""
        self.history: list[tuple[str, str]] = []
        """The (time, description) of each event that concerns the whole site, such as a change of its policy."""
        self.follows_archive = False
        self._policy: Facts | None = None
        self._jobs: dict[str, Job] = {}
        self._periods: dict[tuple[str, str, str], Period] = {}
        self._charged: set[tuple[object, ...]] = set()
        self._uploaded: set[tuple[object, ...]] = set()
        self._summed: set[tuple[object, ...]] = set()
        self._unbounded: set[str] = set()
        self._undeclared: set[str] = set()
        self._deltas: dict[str, dict[str, float]] = {}
        """The patient-level δ that has been spent, by dataset and job."""
        for record in records:
            self._add(record["time"][:16].replace("T", " "), record["event"], record["facts"])

    @property
    def jobs(self) -> list[Job]:
        return list(self._jobs.values())

    @property
    def periods(self) -> list[Period]:
        return list(self._periods.values())

    def _add(self, time: str, event: str, facts: Facts) -> None:
        self.site = self.site or facts.get("site", "")
        if event == "genesis" and "follows" in facts:
            self.follows_archive = True
            self._unbounded.update(facts["unbounded"])
            self._deltas = {dataset: {"": delta} for dataset, delta in facts["spent_delta"].items()}
        if event == "statistics":
            self._period(time, facts).statistics += 1
        if event == "policy":
            self.history.append((time, _describe_policy(self._policy, facts)))
            self._policy = facts
        elif text := describe_site_event(event, facts):
            self.history.append((time, text))
        if "job" in facts:
            self._add_to_job(time, event, facts)

    def _add_to_job(self, time: str, event: str, facts: Facts) -> None:
        job = self._jobs.setdefault(_uid(facts), Job(facts["job"], facts.get("dataset", "")))
        job.statement = facts.get("study") or job.statement
        job.protection.add_terms(facts)
        job.has_cohort |= event == "cohort"
        # A log without the event `approved` has the approval only in the records of the job's trainer.
        if facts.get("approved_by") and job.approver is None:
            job.history.append((time, f"Runs with the approval of {facts['approved_by']}."))
        job.approver = facts["by"] if event == "approved" else facts.get("approved_by", job.approver)
        if event in ("evaluation", "test_sum") or is_charged(event, facts):
            if not job.has_sent:
                job.history.append((time, "The first result left."))
            job.has_sent = True
            if event == "test_sum":
                self._count_summed_test(time, facts, job)
            else:
                self._count(time, event, facts, job.protection)
        elif text := _decision(event, facts) or _sentence(event, facts):
            job.history.append((time, text))

    def _count_summed_test(self, time: str, facts: Facts, job: Job) -> None:
        test = (_uid(facts), facts["model"], *sorted(facts["members"]))
        if test in self._summed:
            return
        self._summed.add(test)
        job.protection.add_summed_test(facts, self.site)
        others = ", ".join(job.protection.summed_with)
        job.history.append((time, f"The test left under secure aggregation, for a sum with {others}."))
        period = self._period(time, facts)
        period.scores += 1
        period.scores_without_noise += 1

    def _count(self, time: str, event: str, facts: Facts, protection: Protection) -> None:
        period = self._period(time, facts)
        deltas = self._deltas.setdefault(period.dataset, {})
        known = (deltas.get(period.job_uid), facts.get("reported_delta"), facts.get("scores_delta"))
        deltas[period.job_uid] = max(each or 0 for each in known)
        if event != "evaluation":
            update = (_uid(facts), facts["round"], identify_update(facts))
            # With secure aggregation an update is charged once it is ready, even if no sum ever includes it.
            if update not in self._charged:
                self._charged.add(update)
                self._charge(period, facts, protection)
            if event == "ready" or update in self._uploaded:
                return
            self._uploaded.add(update)
            period.updates += 1
            period.update_bytes += facts["nbytes"]
            if "charged_as" not in facts:
                protection.add_upload(facts)
        elif "reported_spent_epsilon" in facts:
            self._note_patient_loss(period, facts, protection)
        if any(facts.get(name) for name in _SCORES):
            protection.add_scores(facts)
            period.scores += 1
            period.scores_without_noise += "noisy" not in facts

    def _charge(self, period: Period, facts: Facts, protection: Protection) -> None:
        period.spent_epsilon = facts.get("spent_epsilon") or None
        period.spent_delta = protection.terms.get("spent_delta") if period.spent_epsilon else None
        if "charged_as" not in facts:  # otherwise the same noisy values were masked again
            protection.add_cost(facts)
        if not facts.get("reported_epsilon"):
            self._unbounded.add(period.dataset)
        self._note_patient_loss(period, facts, protection)

    def _note_patient_loss(self, period: Period, facts: Facts, protection: Protection) -> None:
        period.spent_epsilon_of_patients = facts.get("reported_spent_epsilon") or None
        datasets = {period.dataset, *protection.terms.get("same_patients", ())}
        if protection.unit == "case":
            self._undeclared.add(period.dataset)
        period.unit = "case" if datasets & self._undeclared else "patient"
        period.has_unbounded_updates = bool(datasets & self._unbounded)
        # A gateway that recorded no total δ added up those of the jobs.
        added = sum(sum(self._deltas.get(each, {}).values()) for each in datasets)
        period.spent_delta_of_patients = facts.get("reported_spent_delta") or added or None

    def _period(self, time: str, facts: Facts) -> Period:
        month, uid, dataset = time[:7], _uid(facts), facts.get("dataset", "")
        return self._periods.setdefault((month, uid, dataset), Period(month, facts.get("job", ""), uid, dataset))


def write_summary(log: Path, verdict: Verification, out: Path) -> Summary:
    """Summarise the intact records of an audit log as an HTML page and two CSV tables in the folder `out`."""
    summary = Summary(read_records(log))
    write_file(out / PAGE, render("audit.html", summary=summary, verdict=verdict, plain=plain, size=decimal))
    releases = [[each.name for each in fields(Period)], *map(astuple, summary.periods)]
    events = [(time, job.name, job.dataset, plain(text)) for job in summary.jobs for time, text in job.history]
    events += [(time, "", "", plain(text)) for time, text in summary.history]
    events.sort(key=lambda row: row[0])
    # The byte order mark makes Excel read UTF-8.
    write_file(out / RELEASES, csv_text(releases).encode("utf-8-sig"))
    write_file(out / EVENTS, csv_text([("time", "job", "dataset", "event"), *events]).encode("utf-8-sig"))
    return summary


def describe_site_event(event: str, facts: Facts) -> str | None:
    """Describe an audit record of an archive, a settlement, or an erasure outside any job; None for any other."""
    if event == "erased" and facts.get("checked_cases"):
        who = f" by {facts['by']}" if facts.get("by") else ""
        return f"The thumbnails and measurements of {facts['dataset']} were erased{who}. Cause: {facts['cause']}."
    if event == "genesis" and (follows := facts.get("follows")):
        state = f"NOT intact after them: {follows['broken']}" if follows["broken"] else "intact"
        parts = [f"{facts['by']} archived the log and began a new chain: {facts['reason']}"]
        parts.append(f"The archive has {follows['records']} records up to the head {follows['head']}, and is {state}")
    elif event == "settled":
        parts = [f"{facts['by']} settled the privacy ledger: {facts['reason']}"]
        if facts["restored_records"]:
            parts.append(f"{facts['restored_records']} records were put back from an export")
        parts += [f"The dataset {old} is now {new}" for old, new in facts["renamed"].items()]
        parts += [f"The patients of {name} are in no other dataset" for name in facts["retired"]]
        parts += [f"Accepted as lost: {each}" for each in facts["lost"]]
    else:
        return None
    parts += [f"Rounds charged to {dataset} from the log: {count}" for dataset, count in facts["charged"].items()]
    parts += [f"An undone erasure was repeated for all patients of {job}" for job in facts.get("erased_again", ())]
    parts += [f"The cohort of {job} is lost" for job in facts.get("lost_cohorts", ())]
    return ". ".join(parts) + "."


def _describe_policy(before: Facts | None, facts: Facts) -> str:
    old, new = (dict(_policy_fields(each)) if each else {} for each in (before, facts))
    changes = [f"{name} = {value}" for name, value in new.items() if old.get(name) != value]
    changes += [f"{name} removed" for name in old if name not in new]
    if not facts["policies"]:
        return "The site has no policy."
    return f"{'The policy changed' if before else 'The policy is'}: {'; '.join(changes) or 'it was written again'}."


def _policy_fields(facts: Facts) -> Iterator[tuple[str, str]]:
    if accepted := facts["accepted_network_policies"]:
        yield "networkPolicy.accepted", ", ".join(accepted)
    for policy in facts["policies"]:
        yield from _fields(f"{policy['name']}." if len(facts["policies"]) > 1 else "", policy["spec"])


def _fields(prefix: str, document: Facts) -> Iterator[tuple[str, str]]:
    for name, value in document.items():
        if name == "datasets" and isinstance(value, list):
            yield from _fields(f"{prefix}{name}.", {each["name"]: each for each in value})
        elif isinstance(value, dict):
            yield from _fields(f"{prefix}{name}.", value)
        else:
            yield prefix + name, json.dumps(value)


def _rated(epsilon: float, delta: float | None) -> str:
    if delta is None:
        return f"ε = {epsilon:.3g} at a δ that was not recorded"
    loss = Loss(epsilon, delta)
    return shown(loss) if loss.is_meaningful else f"no guarantee ({shown(loss)})"


def _uid(facts: Facts) -> str:
    return str(facts.get("job_uid") or facts.get("job", ""))


def _decision(event: str, facts: Facts) -> str | None:
    who = f" by {facts['by']}" if facts.get("by") else ""
    why = f": {facts['reason']}" if facts.get("reason") else ""
    match event:
        case "study_approved":
            return f"The whole study was approved{who} until {facts['until']}."
        case "study_ended":
            return f"The study's approval was ended{who}{why}."
        case "approved" if "covered_by" in facts:
            return f"Covered by the study of {facts['covered_by']}, which was approved{who}."
        case "approved":
            return f"Approved{who}."
        case "declined":
            return f"Declined{who}{why}."
        case "withdrawn":
            return f"The approval was withdrawn{who}{why}."
        case "decline_lifted":
            return "The refusal was removed."
    return None


def _sentence(event: str, facts: Facts) -> str | None:
    who = f" by {facts['by']}" if facts.get("by") else ""
    why = f": {facts['reason']}" if facts.get("reason") else ""
    match event:
        case "rejected":
            return f"Rejected by the policy: {facts['message']}."
        case "cohort":
            parts = ", ".join(f"{count} for {part}" for part, count in facts["patients"].items() if count)
            changes = "".join(f"; {facts[name]} {text}" for name, text in _CHANGES.items() if facts.get(name))
            return f"Patients: {parts or 'none'}{changes}. Cohort {facts['digest'][:12]}."
        case "erased":
            volume = ", with the trainer's volume" if facts.get("volume") else ""
            return f"Copies of patients' data were erased{who}{volume}. Cause: {facts['cause']}."
        case "failure":
            sent = f" The hub received the place: {CrashPlace(**facts['crash'])}." if "crash" in facts else ""
            return f"The site failed{why}.{sent}"
        case "model_received":
            return "The finished model was received."
    return None
