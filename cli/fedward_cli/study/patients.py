"""Find the jobs that have used a patient and the files that hold the patient's data, and erase those data.

The patient's name is not sent to the cluster.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path, PurePath
from typing import Any

from fedward_cli.cluster import gateway
from fedward_cli.cluster.approvals import user_name
from fedward_cli.cluster.kubectl import ClusterError, kubectl
from fedward_cli.cluster.trainer_states import TrainerState, trainer_states
from fedward_cli.errors import InputError
from fedward_cli.folders.run import COMPARED_FEATURES, SIMULATED_SITES, Folder, locked, runs_within
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.local.cohorts import earlier_runs
from fedward_cli.local.compare.simulated_sites import source_of_sites
from fedward_cli.local.erasure import SiteFiles
from fedward_cli.study.checked_records import datasets_with_record, delete_record, local_records
from fedward_import.importing.erasure import copies_in, state_folders
from fedward_import.importing.report import CannotImportError
from fedward_import.importing.state import PSEUDONYM, default_state, open_records
from fedward_node.gateway.records import uses_of
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.datasets.cohort import PatientUse, key_id
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.datasets.cohort_search import Person
from fedward_protocol.datasets.erasure import Cause, Content, Copy
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.opt_out_files import FILE as OPT_OUT_FILE
from fedward_protocol.datasets.opt_outs import names_in_line
from fedward_protocol.datasets.pools import pooled_folders
from fedward_protocol.files import digest_file
from fedward_protocol.findings import Finding
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.stripped_copies import original_digest

_CAVEAT = "Jobs without a cohort may have used the patient too."
_UNKNOWN = "this name is unknown"
_ABOUT_UNKNOWN = (
    "An unknown name does not show that the patient was never used. Try the name of each of their cases, exactly as "
    "the dataset had it when the jobs began."
)
_AMBIGUOUS = "several patients have this name; give the name or the file of one case instead"
_NAMESAKE = (
    "may have used them: it has a case of the same name under another patient. If that is the same person, repeat "
    "this command with the patient's name in that job, or the case's"
)
_CACHES = (
    "Everybody who has opened the dataset with fedward may have thumbnails in ~/.cache/fedward/checked. To erase "
    "those, each runs `fedward data check` after the opt-out, or deletes that folder."
)
_AFTER_ERASURE = (
    "The list of jobs above stays, under a pseudonym. Trained models and the dataset itself are not changed.",
    f"List the patient in the dataset's {OPT_OUT_FILE}, or the next job uses them again.",
)


@dataclass(slots=True)
class Answer:
    """The result of a search for a patient: the jobs that used them, and the copies of their data.

    Attributes:
        is_known: a job's cohort has the patient, or a file names the patient.
        obstacles: why an erasure is not, or would not be, complete.
    """

    lines: list[str] = field(default_factory=list)
    is_known: bool = False
    has_copies: bool = False
    obstacles: list[str] = field(default_factory=list)

    def add_uses(self, found: dict[str, Any], key: bytes, prefix: str = "") -> list[PatientUse]:
        """Add a line to this answer for each job that has used the patient, and return these uses.

        `found` is the gateway's reply to the search, and `key` is the site's current key for pseudonyms.
        """
        uses = [PatientUse.model_validate(each) for each in found["uses"]]
        described = [_describe(use, found.get("stripped", {})) for use in uses]
        is_known = bool(uses or found.get("known"))
        otherwise = "the jobs that know this name have left the patient out" if is_known else _UNKNOWN
        self.lines += [prefix + line for line in described or [otherwise]]
        self.lines += [f"{prefix}{job} continues a model that they trained" for job in found.get("continued", ())]
        self.lines += [
            f"{prefix}{each['job']} on {each['dataset']} may have used them; its cohort was lost in a restore"
            for each in found.get("lost", ())
        ]
        self.lines += [f"{prefix}{job} {_NAMESAKE}" for job in found.get("namesakes", ())]
        self.is_known |= is_known
        if set(found["keys"]) - {key_id(key)}:
            self.obstacles.append("some cohorts were fixed with an earlier key, and cannot be searched without it")
        return uses

    def add_ambiguity(self, places: Collection[str], *, erase: bool) -> None:
        """Warn of the sites or datasets in which several patients have the name, or refuse an erasure there."""
        if places and erase:
            raise InputError(f"{min(places)}: nothing was erased, because {_AMBIGUOUS}")
        self.obstacles += [f"{place}: {_AMBIGUOUS}" for place in sorted(places)]

    def add_copies(self, copies: Iterable[str], *, are_erased: bool) -> None:
        for copy in copies:
            self.lines.append(f"  {'erased' if are_erased else 'held'}: {copy}")
            self.is_known = self.has_copies = True

    def add_record(self, place: object, *, is_erased: bool) -> None:
        """Add a record of checked cases. It has no names, so it does not show that the patient is known."""
        self.lines.append(f"  {'erased' if is_erased else 'held'}: {Content.THUMBNAILS}, in {place}")
        self.has_copies = True

    def text(self, *, is_erased: bool) -> list[str]:
        """Return the lines to print: what the search found, its warnings, and what the user has to do next."""
        lines = list(self.lines)
        lines += [Finding(code="ErasureIncomplete", message=obstacle).line() for obstacle in self.obstacles]
        if not self.is_known:
            lines.append(_ABOUT_UNKNOWN)
        elif not (self.has_copies or self.obstacles):
            lines.append("No copy of their name, scans, labels or scores was found.")
        if is_erased:
            lines += _AFTER_ERASURE if self.is_known or self.has_copies else ["Nothing was erased."]
        elif self.has_copies:
            lines.append("To erase these copies, add --erase.")
        return [*lines, _CACHES, _CAVEAT]


def search_hospital(name: str, namespace: str | None, *, erase: bool = False, only: Collection[str] = ()) -> Answer:
    """Search a site's gateway and trainer volumes for a patient, and with `erase` delete the copies.

    `only` limits the search for copies to these datasets.

    Raises:
        ClusterError: the site cannot be searched, or the user may not erase.
        InputError: it is unclear who is meant.
    """
    key = gateway.cohort_key(namespace)
    answer = Answer()
    if doubt := gateway.doubt_about_records(namespace):
        answer.obstacles.append(doubt)
    query = NameQuery.of(key, name)
    spellings = f"{query.model_dump_json()}\n"
    of_cohorts = gateway.ask(namespace, "patient", query.exact, given=spellings)
    uses = answer.add_uses(of_cohorts, key)
    answer.add_ambiguity([each for each in of_cohorts.get("ambiguous", ()) if not only or each in only], erase=erase)

    def ask_for_copies(*options: str) -> Any:
        chosen = [f"--dataset={each}" for each in only]
        return gateway.ask(namespace, "copies", query.exact, *chosen, *options, given=f"{key.hex()}\n{spellings}")

    try:
        found = ask_for_copies()
        all_states = list(trainer_states(namespace))
        recorded = datasets_with_record(namespace)
    except ClusterError as error:
        if erase:
            raise
        answer.obstacles.append(f"the copies are not listed: {error}")
        return answer
    without_cohort = [state for state in all_states if state.job_uid not in found["cohorts"]]
    with_patient = set(found["jobs"].values())
    datasets = with_patient | {state.dataset for state in without_cohort if state.dataset in only}
    _check_choice(datasets | recorded.intersection(only), only, "dataset", erase=erase)
    # Nothing records whom a job without a cohort has read, so it counts as having read its whole dataset.
    suspected = [state for state in without_cohort if state.dataset in datasets]
    # The gateway also lists the jobs that could not use the patient's scans: their logs name the cases.
    states = [state for state in all_states if state.job_uid in found["jobs"] or state in suspected]
    idle = [state for state in states if state.can_be_deleted]
    if erase:
        user = user_name(kubectl)
        for state in idle:
            state.delete(namespace)
        deleted = [f"--volume={state.job_uid}" for state in idle]
        deleted += [f"--job={state.dataset}/{state.job}/{state.job_uid}" for state in idle]
        found = ask_for_copies("--erase", f"--by={user}", *deleted)
    answer.add_copies(_by_folder((PurePath("gateway", path), what) for path, what in found["copies"]), are_erased=erase)
    volumes = (f"the trainer's volume and log of {state.job}, whole, with any local layers" for state in idle)
    answer.add_copies(volumes, are_erased=erase)
    # An inspection also reads the patients whom no job has used.
    for dataset in sorted(recorded.intersection(only or recorded)):
        if erase:
            _erase_inspections_record(answer, dataset, namespace, user)
        answer.add_record(f"the inspection's volume of the dataset {dataset}", is_erased=erase)
    answer.lines += [_before_resuming(state, has_cohort=state not in suspected) for state in idle if state.is_paused]
    departed = {use.record.job.uid for use in uses if use.has_left}
    answer.obstacles += [
        _still_running(state, has_cohort=state not in suspected, has_left=state.job_uid in departed)
        for state in states
        if state not in idle
    ]
    unmatched = datasets.intersection(found["cohorts"].values()) - with_patient
    answer.obstacles += [
        f"no cohort of the dataset {dataset} has this name; if it is misspelt, the patient's other copies remain"
        for dataset in sorted(unmatched)
    ]
    if not only:
        answer.obstacles += [_undecided(state) for state in without_cohort if state not in suspected]
    answer.obstacles += [f"gateway/models/{each} has a damaged receipt; delete it" for each in found["unreadable"]]
    return answer


def _erase_inspections_record(answer: Answer, dataset: str, namespace: str | None, user: str) -> None:
    delete_record(dataset, namespace)
    try:
        gateway.ask(namespace, "erased-record", dataset, f"--by={user}")
    except ClusterError as error:  # as after a rollback, which must not keep the other records from being deleted
        answer.obstacles.append(f"the audit log lacks the erasure of the inspection's volume of {dataset}: {error}")


def _before_resuming(state: TrainerState, *, has_cohort: bool) -> str:
    if has_cohort:
        return f"{state.job} is paused. List the patient in {OPT_OUT_FILE} before it goes on, or it reads them again."
    return (
        f"{state.job} is paused and has no cohort, so it may ignore {OPT_OUT_FILE}. Delete the patient's files from "
        f"the dataset before it goes on, or run `fedward decline {state.job}`."
    )


def _still_running(state: TrainerState, *, has_cohort: bool, has_left: bool) -> str:
    decline = f"run `fedward decline {state.job}`"
    if state.is_paused:
        later = f". Or list the patient in {OPT_OUT_FILE}, and its trainer erases their copies when it goes on"
        return (
            f"{state.job} is paused, and its volume is kept because it also holds this site's local layers. "
            f"To delete both now, {decline}{later if has_cohort and not has_left else ''}"
        )
    if not has_cohort:
        return f"{state.job} has not ended and has no cohort, so it may ignore {OPT_OUT_FILE}; to stop it, {decline}"
    if has_left:
        return f"the trainer's log of {state.job} may name a case; erase again when it has ended"
    return (
        f"{state.job} has not ended, and its trainer still has the patient. List them in {OPT_OUT_FILE} and "
        f"wait for its next round, or {decline}"
    )


def _undecided(state: TrainerState) -> str:
    return (
        f"{state.job} has no cohort, so its trainer may hold any patient of the dataset {state.dataset}; "
        "add --only NAME for each dataset that has this patient"
    )


def search_run(name: str, out: Path, *, erase: bool = False, only: Collection[str] = ()) -> Answer:
    """Search a local run with its baselines, or the runs of a comparison, and with `erase` delete a patient's copies.

    `only` limits this to some sites.

    Raises:
        InputError: the folder has no run with cohorts, it is unclear who is meant,
            or an erasure finds it in use or cannot be recorded.
    """
    top = Folder(out)
    runs = [run for run in (top, *map(Folder, runs_within(top.out))) if key_file(run).exists()]
    if not runs:
        raise InputError(f"--from {out}: has no cohorts; name the --out folder of a run")
    answer = Answer()
    with ExitStack() as locks:
        for run in runs if erase else ():
            locks.enter_context(locked(run))
        places = [place for run in runs for place in _places(run, name, only)]
        _check_choice({place.home for place in places if place.has_patient}, only, "site", erase=erase)
        answer.add_ambiguity({place.home for place in places if place.is_ambiguous}, erase=erase)
        for place in places:
            if place.has_patient or place.run is top:
                place.add_to(answer, top.out, erase=erase)
        _add_shared_features(answer, top, places, erase=erase)
        _add_local_records(answer, top, [place for place in places if place.has_patient], erase=erase)
    for run in runs:
        own = [place.uses for place in places if place.run is run]
        if any(each["uses"] and not each["stripped"] for each in own):  # a site that keeps no model
            answer.lines += _stripped_model(run)
    _add_earlier_runs(answer, runs[0], name)
    if not answer.lines:
        answer.lines.append(_UNKNOWN)
    for site in sorted({place.home for place in places if place.has_patient}):
        if (copy := top.out / SIMULATED_SITES / site).is_dir() and not top.plan.exists():
            answer.obstacles.append(f"{copy} has copies of their scans, which are not erased; delete them")
    return answer


class _Place:
    """One site of a local run, searched for a patient.

    Attributes:
        home: the site whose patient is meant. It differs from `site` if that has the pooled data of several.
    """

    def __init__(self, run: Folder, site: str, home: str, query: NameQuery) -> None:
        self.run = run
        self.site = site
        self.home = home
        self._key = key_file(run).read_bytes()
        self._files = SiteFiles(run, site)
        self.uses = uses_of(run.gateway(site), query.exact, query)
        plan = run.read_plan()
        store = CohortStore(run.gateway(site))
        members = store.cohort(plan.job.uid).members
        person = store.find(query).get(plan.data.dataset, Person())
        self.is_ambiguous = person.is_ambiguous(members)
        self._marks = person.marks(members, query)
        self._held = self._files.copies_of(self._marks)
        self.has_patient = bool(self._held or self.uses["uses"])
        self.may_have_read = self.has_patient or not self.uses["keys"]

    def add_to(self, answer: Answer, top: Path, *, erase: bool) -> None:
        """Add the uses and the copies to an answer, with paths from the folder `top`, and with `erase` delete them."""
        answer.add_uses(self.uses, self._key, f"{self.home}{self._where(top)}: ")
        # Searched again, because an erasure at another site may have changed a log that they share.
        copies = self._files.copies_of(self._marks) if erase and self._held else self._held
        self.add_copies(answer, copies, top, erase=erase)
        if self.may_have_read and (unsearched := self._files.of_own_program()):
            answer.obstacles.append(f"the files of the researcher's program are not searched; delete {unsearched}")

    def add_copies(self, answer: Answer, copies: Sequence[Copy], top: Path, *, erase: bool) -> None:
        """Add copies to an answer, with paths from the folder `top`. With `erase`, record that and delete them."""
        try:
            self._files.erase(copies if erase else (), Cause.REQUEST)
        except RefusedError as refused:
            detail = f"the erasure cannot be recorded ({refused.detail}); restore the audit log, or delete the run"
            raise InputError(f"{self.site}{self._where(top)}: {detail}") from refused
        answer.add_copies(_by_folder((copy.path.relative_to(top), copy.content) for copy in copies), are_erased=erase)

    def _where(self, top: Path) -> str:
        return "" if self.run.out == top else f" in {self.run.out.relative_to(top)}"


def _add_shared_features(answer: Answer, top: Folder, places: Sequence[_Place], *, erase: bool) -> None:
    """Add the features that an unfinished comparison keeps. They name no patient, so all of them are deleted."""
    readers = [place for place in places if place.may_have_read]
    if not readers:
        return
    features = top.out / COMPARED_FEATURES
    if any(features.glob("*")):
        readers[0].add_copies(answer, [Copy.whole(features, Content.FEATURES)], top.out, erase=erase)
    comparison = top.out.resolve().parent.parent
    if any((comparison / COMPARED_FEATURES).glob("*")):
        answer.obstacles.append(f"this run's comparison has features of their scans; repeat with --from {comparison}")


def _add_local_records(answer: Answer, top: Folder, places: Collection[_Place], *, erase: bool) -> None:
    """Add the records of the datasets that have the patient to an answer, and with `erase` delete them."""
    source = source_of_sites(top.out)  # also if the copies have been deleted
    owners: dict[Path, _Place] = {}
    for place in places:
        if folder := data_folders_of(place.run).get(place.site):
            data = [pooled_folders(folder).get(place.home, folder), *filter(None, [source])]
            owners = dict.fromkeys(local_records(data), place) | owners
    for record, place in sorted(owners.items()):
        try:
            if erase:
                SiteFiles(place.run, place.site).erase_record(record)
            answer.add_record(record, is_erased=erase)
        except OSError as error:
            answer.obstacles.append(f"{record} may have a thumbnail of their scans ({error.strerror}); delete it")
        except RefusedError as refused:
            answer.obstacles.append(f"the erasure of {record} cannot be recorded ({refused.detail}); delete it")


def _places(run: Folder, name: str, only: Collection[str]) -> Iterator[_Place]:
    """Search each site of a run. A site with pooled data is searched once for each site whose patients it has."""
    data = data_folders_of(run)
    key = key_file(run).read_bytes()
    for site in run.read_plan().sites:
        try:
            pooled = pooled_folders(data[site]) if site in data else {}
        except RefusedError as refused:
            raise InputError(f"{site}: {refused.detail}") from refused
        queries = {home: NameQuery.of(key, name, home) for home in pooled} or {site: NameQuery.of(key, name)}
        yield from (_Place(run, site, home, own) for home, own in queries.items() if not only or home in only)


def import_states(given: Path | None) -> list[Path]:
    """Return the folders in which DICOM imports keep real names, by default those of this user.

    Raises:
        InputError: the given folder has none.
    """
    folders = state_folders((given or default_state()).resolve())
    if given and not folders:
        raise InputError(f"--import-state {given}: has no import; name the --state folder of `fedward data import`")
    return folders


def search_imports(name: str, folders: Collection[Path], answer: Answer, *, erase: bool, is_partial: bool) -> None:
    """Add to `answer` what the state folders of DICOM imports hold about a patient, and with `erase` delete it.

    `is_partial` means that the patient withdraws from only some datasets.
    """
    words = re.split(r"[\W_]+", caseless(names_in_line(name)[-1]))
    patient = next(filter(PSEUDONYM.fullmatch, reversed(words)), None)
    if patient is None:
        return
    obstacles = len(answer.obstacles)
    holders = {folder: lines for folder in folders if (lines := _in_import(folder, patient, answer, erase=False))}
    if not holders and len(answer.obstacles) == obstacles:
        answer.lines.append("No import here has their real name. Name any other import's state with --import-state.")
    if erase and is_partial and len(holders) > 1:
        answer.obstacles.append("several imports have their real name; give the folder of one as --import-state")
        erase = False
    for folder, lines in holders.items():
        answer.lines.append(f"the DICOM import {folder}:")
        answer.add_copies(_in_import(folder, patient, answer, erase=True) if erase else lines, are_erased=erase)


def _in_import(folder: Path, patient: str, answer: Answer, *, erase: bool) -> list[str]:
    try:
        with open_records(folder) as state:
            copies = copies_in(state, patient)
            for copy in copies if erase else ():
                copy.erase()
    except (CannotImportError, OSError, sqlite3.DatabaseError) as error:
        answer.obstacles.append(f"the import {folder} may still have their real name: {error}")
        return []
    return list(_by_folder((copy.path.relative_to(folder.parent), copy.content) for copy in copies))


def _stripped_model(folder: Folder) -> list[str]:
    """Return a line with both digests if the run's model file is a copy from which statistics were removed.

    The sites' records name only the digest of the original model.
    """
    original = original_digest(folder.model)
    if original is None:
        return []
    own = digest_file(folder.model).digest.hex()
    return [f"{folder.model} is the stripped copy of the model {original[:12]}, and has the SHA-256 {own[:12]}"]


def _add_earlier_runs(answer: Answer, folder: Folder, name: str) -> None:
    """Add to `answer` the earlier runs that this run's model descends from and whose cohorts have the patient."""
    unsearched = {each.job.uid: each for each in folder.read_plan().ancestors}
    for run in earlier_runs(folder):
        if not key_file(run).exists():
            continue
        plan = run.read_plan()
        unsearched.pop(plan.job.uid, None)
        query = NameQuery.of(key_file(run).read_bytes(), name)
        for site in plan.sites:
            store = CohortStore(run.gateway(site))
            uses = store.uses_of(store.find(query))
            for split in sorted({use.split for use in uses if use.record.job == plan.job}):
                role = "trained" if split == Split.TRAINING and plan.rounds.count else "did not train"
                answer.is_known = True
                answer.lines.append(
                    f"{site}: this run continues {run.out}, whose cohort has them and which they {role}; "
                    "its copies are not covered here, so repeat the command with --from that folder"
                )
    answer.lines += [
        f"this run continues {each.job.namespace}/{each.job.name}, whose folder is not at hand; "
        f"search it too, or ask at {', '.join(each.sites)}"
        for each in unsearched.values()
    ]


def _check_choice(places: set[str], only: Collection[str], kind: str, *, erase: bool) -> None:
    """Raise an InputError if `only` names a place without the patient, or if an erasure would be ambiguous.

    `places` are the sites or datasets that have the patient's name. Each may use that name for another person.
    """
    if unknown := sorted(set(only) - places):
        raise InputError(f"--only {unknown[0]}: no such {kind} has this patient; list them without --only and --erase")
    if erase and not only and len(places) > 1:
        raise InputError(
            f"the {kind}s {', '.join(sorted(places))} have this name, perhaps for different people, so nothing was "
            f"erased; add --only NAME for each {kind} that you mean"
        )


def _describe(use: PatientUse, stripped: Mapping[str, str]) -> str:
    record = use.record
    cases = f"{use.cases} case{'' if use.cases == 1 else 's'}"
    left = "; has opted out since" if use.has_left else ""
    model = f"; final model {record.model[:12]}" if record.model else ""
    if copy := stripped.get(record.model or ""):
        model += f", whose stripped copy is {copy[:12]}"
    job = f"{record.job.namespace}/{record.job.name}"
    return f"{job} on {record.dataset}, from {record.fixed_at:%Y-%m-%d}: {cases} for {use.split}{left}{model}"


def _by_folder(copies: Iterable[tuple[PurePath, str]]) -> Iterator[str]:
    """Yield one line for each group of files in the same folder with the same kind of content."""
    groups: dict[tuple[PurePath, str], list[PurePath]] = {}
    for path, content in copies:
        groups.setdefault((path.parent, content), []).append(path)
    for (folder, content), paths in groups.items():
        yield f"{content}, in {paths[0] if len(paths) == 1 else f'{len(paths)} files of {folder}'}"
