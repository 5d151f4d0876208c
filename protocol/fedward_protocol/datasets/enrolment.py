"""Apply a job's cohort and a dataset's opt-outs to the cases that a training program finds.

The trainer agent and its program exchange the cohort through a `CohortFolder`. Without one, as when a program runs
alone, only the opt-outs apply.
"""

from __future__ import annotations

import logging
import os
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from fedward_protocol.datasets.cohort import MOST_NBYTES, Changes, Cohort, Member, key_id, pseudonym, sealed
from fedward_protocol.datasets.cohort_names import NameQuery, other_names
from fedward_protocol.datasets.cohort_search import CohortIndex
from fedward_protocol.datasets.held_out import splits_in_study
from fedward_protocol.datasets.name_index import Named, plain_path
from fedward_protocol.datasets.opt_out_matching import LineMatch, Matches, match_lines, without_ending
from fedward_protocol.datasets.opt_outs import Line, names_in_line, read_opt_outs
from fedward_protocol.datasets.pools import is_pool, unpooled_name
from fedward_protocol.datasets.seen_patients import earlier_uses, inflates_score, uses_of_near_duplicates
from fedward_protocol.files import write_file
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import HELD_OUT_SPLITS, USED_SPLITS, Split

VARIABLE = "FEDWARD_COHORTS"
"""Environment variable with the paths of cohort folders, separated as in PATH."""

_log = logging.getLogger(__name__)


class DamagedCohortError(RefusedError, ValueError):
    """The record of the patients whom a job has used cannot be parsed."""

    def __init__(self, path: Path) -> None:
        cause = f"{path} is damaged or of a newer release, so it is unknown which patients the job has used"
        super().__init__(Reason.MALFORMED, cause, "restore the file from a backup, or train again")


def read_cohort(path: Path) -> Cohort:
    """Read a cohort's file, or raise a `DamagedCohortError`."""
    try:
        return Cohort.parse(path.read_bytes())
    except ValueError:
        # The parser's error would quote the file.
        raise DamagedCohortError(path) from None


class CohortFolder:
    """The folder through which the trainer process and its training program exchange the cohort of one dataset.

    Attributes:
        data: the file that holds the path of the dataset's folder.
        key: the file that holds the key of the pseudonyms.
        fixed: the file with the cohort that the gateway has stored. The trainer process writes it.
        found: the file in which the training program reports the cohort after reading the data.
        erased: the pseudonyms of the patients who have opted out, and whose data the trainer process has erased from
            the job's files.
        seen: the pseudonyms of the cases that a local run has found among the model's training data at other sites,
            one on each line. They are not scored.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.data = path / "data"
        self.key = path / "key"
        self.fixed = path / "fixed.json"
        self.found = path / "found.json"
        self.erased = path / "erased"
        self.seen = path / "seen"

    @classmethod
    def of_trainer(cls, state: Path) -> CohortFolder:
        """Return the cohort folder in a trainer's state folder."""
        return cls(state.absolute() / "cohort")

    @classmethod
    def of_dataset(cls, root: Path) -> CohortFolder | None:
        """Return the cohort folder that FEDWARD_COHORTS names for a dataset, if any."""
        folders = (cls(Path(path)) for path in os.environ.get(VARIABLE, "").split(os.pathsep) if path)
        wanted = os.fsencode(root.resolve())
        return next((each for each in folders if each.data.exists() and each.data.read_bytes() == wanted), None)

    def read_fixed(self) -> Cohort:
        """Return the job's cohort, which has no members before the job has read the data.

        Raises:
            DamagedCohortError: the file is not a whole cohort.
        """
        return read_cohort(self.fixed) if os.path.lexists(self.fixed) else Cohort()

    def read_seen(self) -> set[str]:
        return set(self.seen.read_text("ascii").split()) if self.seen.exists() else set()


@dataclass(frozen=True, slots=True)
class Candidate:
    """A case that the dataset has now, which may or may not be a member of the job's cohort.

    Attributes:
        part: the split that a new cohort would give the case.
        is_usable: the case was read, and can be used.
        image: a fingerprint that changes when the scans change; empty if that cannot be known.
        label: a fingerprint that changes when the labels change; empty if that cannot be known.
        aliases: other names of the case or its patient, which an opt-out can use.
        files: the case's files, whose names an opt-out can use too.
        former_name: the program's own name for the case, under which a stored cohort may list it.
        is_listed_for_test: the hospital has listed the patient for the test.
        is_held_out: the dataset's own split keeps the case from training.
        table_patient: the patient's name in a table, which an opt-out can use in place of `patient`.
        scans: those of the `files` that are no masks. The cohort can be searched for their names.
        declared_patient: the patient's name before they were joined with another, which an opt-out can use too.
        drawn_with: the lot of suspected patients and near-duplicates that this patient belongs to, if any.
        content: a SHA-256 of all that the case means, which ignores its files' times and its labels' numbers; empty
            if that cannot be known.
        spacing: the size of the scans' voxels, if it is known.
        has_patient_id: `patient` is a declared ID, and so means the same person in the site's other datasets.
    """

    name: str
    patient: str
    split: Split
    is_usable: bool = True
    image: str = ""
    label: str = ""
    aliases: tuple[str, ...] = ()
    files: tuple[Path, ...] = ()
    former_name: str = ""
    is_listed_for_test: bool = False
    is_held_out: bool = False
    table_patient: str | None = None
    scans: tuple[Path, ...] = ()
    declared_patient: str | None = None
    drawn_with: str | None = None
    content: str = ""
    spacing: str = ""
    has_patient_id: bool = field(default=False, compare=False)

    def named(self, root: Path) -> Named:
        """Return the names that opt-outs are matched with. Paths are relative to `root`."""
        files = [Path(os.path.relpath(path, root)).as_posix() for path in self.files]
        patients = [self.patient, *filter(None, (self.table_patient, self.declared_patient))]
        return Named([self.name, *filter(None, self.aliases)], patients, files)


@dataclass(frozen=True, slots=True)
class EarlierCases:
    """The members of the jobs whose model a job continues, and the key of their pseudonyms."""

    key: bytes
    members: tuple[Member, ...]


class Enrolment:
    """Decides which of a dataset's cases a job uses, and whether for training, validation or test.

    Args:
        root: the dataset's folder.
        has_test: the job reserves test patients.
        is_external: the site only tests.
        matches: the patients whom the opt-outs mean, if the caller has matched them, as for the sites of a pool.
        is_fold: the job is a fold of a cross-validation, and so tests nobody outside that fold.

    Attributes:
        matches: the patients whom each opt-out line refers to, among the cases most recently passed to a method.

    Raises:
        UnreadableOptOutsError: the opt-outs cannot be read.
    """

    def __init__(
        self, root: Path, *, has_test: bool, is_external: bool, matches: Matches | None = None, is_fold: bool = False
    ) -> None:
        self._has_test = has_test
        self._is_fold = is_fold
        self._is_external = is_external
        self._root = root
        self._opt_outs = read_opt_outs(root) if matches is None else None
        self.matches = matches or Matches()
        self._folder = CohortFolder.of_dataset(root)
        self._key = self._folder.key.read_bytes() if self._folder else b""
        self._draft: list[Member] = []  # a program may divide several lists before its cohort is fixed
        self._latest: dict[tuple[str, str], str] = {}

    def wanted(self, candidates: Sequence[Candidate]) -> list[bool]:
        """Return for each case whether to read it.

        A case is skipped if its patient has opted out, or if the job's cohort is already fixed and does not include it.
        """
        self._match_opt_outs(candidates)
        cohort = self._fixed()
        allowed = [not is_excluded for is_excluded in self._excluded(candidates)]
        if not cohort.members:
            return allowed
        members = self._with_departures(cohort.members, candidates)
        self._report_departures(Cohort(key_id(self._key), members))
        matched = self._match(members, candidates)
        pairs = zip(matched, allowed, strict=True)
        return [member is not None and not member.has_left and is_allowed for member, is_allowed in pairs]

    def is_in_job(self) -> bool:
        """Return whether this process reads the dataset for a job that keeps a cohort."""
        return self._folder is not None

    def follows_other_jobs(self) -> bool:
        """Return whether the job takes over held-out patients from its study, or from the jobs that it continues."""
        cohort = self._fixed()
        return bool(cohort.study or cohort.earlier)

    def has_begun(self) -> bool:
        """Return whether the job's cohort, and so its split, is already fixed."""
        return bool(self._fixed().members)

    def are_used(self, candidates: Sequence[Candidate]) -> list[bool]:
        """Return for each case whether the fixed cohort has it in training, validation or test."""
        matched = self._match(self._fixed().members, candidates)
        return [member is not None and member.split in USED_SPLITS for member in matched]

    def count_members(self, candidates: Iterable[Candidate]) -> int:
        """Return how many of these cases the fixed cohort has under the same names for case and patient."""
        known = {(member.case, member.patient) for member in self._fixed().members}
        return sum((self._pseudonym(each.name), self._pseudonym(each.patient)) in known for each in candidates)

    def lines_without_patient(self, matches: Matches) -> list[Line]:
        """Return the opt-out lines that name neither a present case nor a cohort member whose files were deleted."""
        lines = [each.line for each in matches.verdicts if each.fits_no_case]
        listed = listed_patients(self._root, self._key, self._fixed().members, lines)
        return [line for line in lines if not listed[line]]

    def place(self, candidates: Sequence[Candidate], matches: Matches | None = None) -> list[Split]:
        """Return each case's split (training, validation, test or unused), and report the cohort to the trainer agent.

        The opt-outs are matched with the candidates' names, unless the caller passes the `matches`.
        """
        if matches is None:
            self._match_opt_outs(candidates)
        else:
            self.matches = matches
        cohort = self._fixed()
        if cohort.members:
            members = self._with_departures(cohort.members, candidates)
        else:
            self._draft += self._new_members(self._in_study(candidates, cohort.study), cohort.earlier, _log.warning)
            members = tuple(self._draft)
        matched = self._match(members, candidates)
        splits = self._parts(candidates, matched, members)
        changes = self._changes(candidates, matched, splits, members)
        found = Cohort(key_id(self._key), self._with_latest(candidates, matched, splits, members), changes)
        found = replace(found, altered=self._altered(candidates, matched, splits, members))
        for note in found.notes():
            _log.warning("%s", note)
        for objection in Matches(self._unsettled(members)).objections():
            _log.warning("%s. %s", objection.message, objection.remedy)
        self._report(found)
        return splits

    def preview(self, candidates: Sequence[Candidate]) -> list[Split]:
        """Return the splits that `place` would give in this job. Nothing is reported."""
        cohort = self._fixed()
        members = cohort.members
        if not members:
            members = tuple(self._new_members(self._in_study(candidates, cohort.study), cohort.earlier, _log.debug))
        return self._parts(candidates, self._match(members, candidates), members)

    def predict(self, candidates: Sequence[Candidate], earlier: EarlierCases) -> list[Split]:
        """Return the splits that `place` would give in a new job that continues others. Nothing is reported."""
        trial = Enrolment(self._root, has_test=self._has_test, is_external=self._is_external, matches=self.matches)
        trial._is_fold = self._is_fold
        trial._key = earlier.key
        trial._opt_outs = self._opt_outs
        trial._match_opt_outs(candidates)
        members = trial._new_members(candidates, earlier.members, _log.debug)
        return trial._parts(candidates, trial._match(members, candidates), members)

    def count_differences(self, candidates: Sequence[Candidate], key: bytes, cohort: Cohort) -> int:
        """Return how many cases differ from those that the job with this cohort and key has last read.

        A case differs if it has another content, patient or declared split, or has become usable or unusable.
        """
        trial = Enrolment(self._root, has_test=self._has_test, is_external=self._is_external, matches=self.matches)
        trial._key = key
        matched = trial._match(cohort.members, candidates)
        usable = [(case, member) for case, member in zip(candidates, matched, strict=True) if case.is_usable]
        known = [(case, member) for case, member in usable if member is not None and not member.has_left]
        used = [(case, member) for case, member in known if member.split in USED_SPLITS]
        intact = {each for each in cohort.members if each.split in USED_SPLITS and not each.has_left}
        intact = {each for each in intact if each.case not in cohort.altered}
        differing = intact - {member for case, member in used if not trial._changed_contents(case, member)}
        # Only a case that has been read has a fingerprint.
        differing |= {member for _, member in known if member.split == Split.UNUSED and not member.image}
        # Patients may get other names, as long as the same cases belong together.
        patients = {(member.patient, case.patient) for case, member in used}
        earlier, later = Counter(then for then, _ in patients), Counter(now for _, now in patients)
        differing |= {member for case, member in used if earlier[member.patient] > 1 or later[case.patient] > 1}
        added = sum(member is None for _, member in usable) - cohort.changes.waiting
        moved = (
            sum(case.is_held_out and case.split != member.split for case, member in used) - cohort.changes.other_split
        )
        return max(len(differing), moved) + max(added, 0)

    def _in_study(self, candidates: Sequence[Candidate], study: Sequence[Member]) -> Sequence[Candidate]:
        if not study:
            return candidates
        splits = splits_in_study(candidates, study, self._key, is_external=self._is_external)
        return [replace(case, split=split) for case, split in zip(candidates, splits, strict=True)]

    def _report(self, found: Cohort) -> None:
        if self._folder is not None and os.environ.get("RANK", "0") == "0":
            text = found.to_json()
            if len(text) > MOST_NBYTES:  # the job can still run, and its patients are found by their exact names
                text = found.without_other_names().to_json()
            write_file(self._folder.found, text)

    def _report_departures(self, cohort: Cohort) -> None:
        """Write the cohort for the trainer process at once if further patients have left it by opting out.

        Otherwise it would be written only by `place`, which is never reached if the dataset is refused for having too
        few patients.
        """
        if self._folder is not None and cohort.departed():
            path = self._folder.found
            known = Cohort.parse(path.read_bytes()) if path.exists() else self._fixed()
            if cohort.departed() - known.departed():
                self._report(cohort)

    def _fixed(self) -> Cohort:
        return self._folder.read_fixed() if self._folder else Cohort()

    def _pseudonym(self, name: str) -> str:
        return pseudonym(self._key, name)

    def _match_opt_outs(self, candidates: Sequence[Candidate]) -> None:
        if self._opt_outs is not None:
            self.matches = match_lines(self._opt_outs.lines, (each.named(self._root) for each in candidates))

    def _excluded(self, candidates: Sequence[Candidate]) -> list[bool]:
        """Return for each case whether an opt-out excludes its patient, even by naming another of their cases."""
        patients = self.matches.excluded
        return [each.patient in patients for each in candidates]

    def _deleted(self, members: Sequence[Member]) -> dict[Line, set[str]]:
        """Return the cohort's patients whom each opt-out line means that fits no case, as after deleting its files."""
        lines = [each.line for each in self.matches.verdicts if each.fits_no_case]
        return listed_patients(self._root, self._key, members, lines)

    def _unsettled(self, members: Sequence[Member]) -> tuple[LineMatch, ...]:
        """Return the verdicts on the opt-out lines that are ambiguous or name nobody, which a person has to check."""
        gone = {member.patient for member in members if member.has_left}
        deleted = self._deleted(members)
        unsettled = []
        for verdict in self.matches.verdicts:
            if not verdict.doubt:
                continue
            if not verdict.held and gone.intersection(deleted.get(verdict.line, ())):
                # The line fits no case because its patient has left, and their files were deleted.
                continue
            unsettled.append(verdict)
        return tuple(unsettled)

    def _match(self, members: Sequence[Member], candidates: Sequence[Candidate]) -> list[Member | None]:
        """Return each case's cohort member, or None if it has none. Cases of one name are matched in their order."""
        by_case: defaultdict[str, deque[Member]] = defaultdict(deque)
        for member in members:
            by_case[member.case].append(member)
        queues = (by_case[self._pseudonym(each.name)] for each in candidates)
        return [queue.popleft() if queue else None for queue in queues]

    def _with_departures(self, members: Sequence[Member], candidates: Sequence[Candidate]) -> tuple[Member, ...]:
        # Leaving is never undone, so it does not apply to those who are only held back.
        patients = self.matches.leaving
        matched = self._match(members, candidates)
        pairs = zip(matched, candidates, strict=True)
        leaving = {member.patient for member, case in pairs if member is not None and case.patient in patients}
        # A cohort has only the ends of paths. While all of a patient's files are there, these show more exactly
        # that a line such as other/7.png is not theirs.
        incomplete = {member.patient for member in set(members).difference(matched)}
        for line, listed in self._deleted(members).items():
            is_file = line.name != without_ending(plain_path(line.name).rpartition("/")[2])
            is_exact = not listed.isdisjoint(map(self._pseudonym, (line.text, line.name)))
            if is_file and not is_exact:
                # A loosely matched file can only belong to a patient who lacks one.
                leaving |= listed & incomplete
            else:
                leaving |= listed
        return tuple(replace(member, has_left=True) if member.patient in leaving else member for member in members)

    def _new_members(
        self, candidates: Sequence[Candidate], earlier: Sequence[Member], say: Callable[[str], None]
    ) -> list[Member]:
        """Return a member for each case that joins the cohort, in a split that respects the `earlier` jobs."""
        members = self._joining(candidates)
        former = [self._member(replace(each, name=each.former_name)) for each in candidates if each.former_name]
        uses = earlier_uses([*members, *former], [*earlier, *self._draft])
        if self._is_external:
            lots = self._lots(candidates).values()
            seen = {patient for patient, use in uses.items() if inflates_score(use, Split.TEST)}
            return self._without_seen(members, seen.union(*(lot for lot in lots if lot & seen)), candidates, say)

        listed = {self._pseudonym(each.patient) for each in candidates if each.is_listed_for_test}
        if trained := listed & _patients_in(uses, Split.TRAINING):
            # The hospital keeps them from training, and the model has seen them.
            say(f"{len(trained)} listed test patients are left out, because they trained an earlier model")
            members = _leave_out(members, trained)

        if self._has_test:
            recognised = earlier_uses([*members, *former, *self._draft], earlier)
            members = _within_earlier_test(members, recognised, listed)
            members = _without_later_visits(members, earlier, listed)
        elif _has_only_tested(earlier):
            # A former external site joins the training, and has no other patients.
            uses = {patient: use for patient, use in uses.items() if use != Split.TEST}
        elif tested := _patients_in(uses, Split.TEST):
            say(f"{len(tested)} test patients of model.initial are left out, and stay fit for a test")

        members = self._with_near_duplicates(members, uses, candidates)
        members = [replace(member, split=self._split_after(member, uses.get(member.patient))) for member in members]
        return self._without_seen(members, set(), candidates, say)

    def _without_seen(
        self, members: Sequence[Member], patients: set[str], candidates: Sequence[Candidate], say: Callable[[str], None]
    ) -> list[Member]:
        """Leave out the scored cases of these `patients`, and those that a local run has listed as seen."""
        listed = self._folder.read_seen() if self._folder else set()
        scored = (member for member in members if member.split in HELD_OUT_SPLITS)
        seen = {member.case for member in scored if member.patient in patients or member.case in listed}
        if seen:
            names = ", ".join(each.name for each in candidates if self._pseudonym(each.name) in seen)
            say(f"{len(seen)} cases are not scored, because the model has seen their patients or scans: {names}")
        return [replace(member, split=Split.UNUSED) if member.case in seen else member for member in members]

    def _lots(self, candidates: Sequence[Candidate]) -> dict[str, set[str]]:
        """Return the pseudonyms of the patients in each lot."""
        lots = defaultdict(set)
        for case in candidates:
            if case.drawn_with:
                lots[case.drawn_with].add(self._pseudonym(case.patient))
        return lots

    def _joining(self, candidates: Sequence[Candidate]) -> list[Member]:
        """Return a member for each case that may join the cohort, in the split of a job without ancestors."""
        members = self._searchable_members(candidates)
        drafted = self._match(self._draft, candidates)
        joining = []
        for member, known, is_excluded in zip(members, drafted, self._excluded(candidates), strict=True):
            if known is not None:
                # The program has passed this case before, in another list.
                continue
            if is_excluded:
                # Nothing is recorded about a patient who has opted out.
                continue
            joining.append(member)
        return joining

    def _with_near_duplicates(
        self, members: Sequence[Member], uses: Mapping[str, Split], candidates: Sequence[Candidate]
    ) -> list[Member]:
        """Give each new patient the split that their near-duplicates had in the earlier jobs."""
        groups = self._lots(candidates)
        listed = set()
        held_out = set()
        for case in candidates:
            if case.is_listed_for_test:
                listed.add(self._pseudonym(case.patient))
            if case.is_held_out:
                held_out.add(self._pseudonym(case.patient))
        of_group = uses_of_near_duplicates(uses, groups.values())
        tested = _patients_in(uses, Split.TEST)
        resembling_test = set().union(*(group for group in groups.values() if group & tested))

        def split_of(member: Member) -> Split:
            use = of_group.get(member.patient)
            if use is None or member.split == Split.UNUSED:
                return member.split
            if member.patient in uses:
                # The patient's own earlier split decides.
                return member.split
            if member.patient in resembling_test and member.patient not in listed:
                # Training or validation would spoil the earlier test, which takes no new patient.
                return Split.UNUSED
            if member.patient in listed or member.patient in held_out:
                # The hospital's split outranks a resemblance.
                return member.split
            return use

        return [replace(member, split=split_of(member)) for member in members]

    def _searchable_members(self, candidates: Sequence[Candidate]) -> list[Member]:
        """Return a member for each case, with its other names if the cohort is going to be stored."""
        members = list(map(self._member, candidates))
        if self._folder is None:
            return members
        cases = [replace(each, files=each.scans).named(self._root) for each in candidates]
        names = other_names(self._key, cases, is_pool=is_pool(self._root))
        return [own.added_to(member) for own, member in zip(names, members, strict=True)]

    def _member(self, case: Candidate) -> Member:
        return Member(
            case=self._pseudonym(case.name),
            patient=self._pseudonym(case.patient),
            split=case.split,
            image=self._pseudonym(case.image),
            label=self._label_fingerprint(case),
            content=self._sealed_content(case),
            spacing=self._pseudonym(case.spacing and f"{case.name}\0{case.spacing}"),
            has_patient_id=case.has_patient_id,
        )

    def _sealed_content(self, case: Candidate) -> str:
        return sealed(self._key, self._pseudonym(case.name), case.content)

    def _with_latest(
        self,
        candidates: Sequence[Candidate],
        matched: Sequence[Member | None],
        splits: Sequence[Split],
        members: Sequence[Member],
    ) -> tuple[Member, ...]:
        """Return the members with the contents that their cases have now. A missing case keeps its last one."""
        for case, member, split in zip(candidates, matched, splits, strict=True):
            # A member without a fingerprint has been erased, and must not get a new one.
            if member is not None and member.image and split != Split.UNUSED:
                content = self._sealed_content(case)
                self._latest[member.case, member.image] = "" if content == member.content else content
        return tuple(
            replace(member, latest=self._latest.get((member.case, member.image), member.latest)) for member in members
        )

    def _label_fingerprint(self, case: Candidate) -> str:
        """Return a keyed hash of a case's label and name, so that two cases of the same class get different hashes."""
        return self._pseudonym(case.label and f"{case.name}\0{case.label}")

    def _split_after(self, member: Member, earlier: Split | None) -> Split:
        """Return a member's split in a continued job, given the split that its patient had in the `earlier` jobs."""
        if earlier is None or member.split == Split.UNUSED:
            return member.split
        if earlier != Split.TEST:
            return earlier
        if not self._has_test:
            # The patient stays fit for the test of a later job.
            return Split.UNUSED
        if self._is_fold and member.split != Split.TEST:
            # Another fold tests this patient.
            return Split.UNUSED
        return Split.TEST

    def _parts(
        self, candidates: Sequence[Candidate], matched: Sequence[Member | None], members: Sequence[Member]
    ) -> list[Split]:
        pairs = list(zip(candidates, matched, strict=True))
        trained_patients = {each.patient for each, member in pairs if member and member.split == Split.TRAINING}
        owners = {member.image: member.patient for member in members if member.image}
        excluded = self.matches.excluded

        def split_of(case: Candidate, member: Member | None) -> Split:
            if member is None:
                # The case was added after the cohort was fixed.
                return Split.UNUSED
            if member.has_left or case.patient in excluded:
                return Split.UNUSED
            if not case.is_usable:
                return Split.UNUSED
            if member.split != Split.TRAINING and case.patient in trained_patients:
                # Since the start, the dataset has joined this patient with one who trains.
                return Split.UNUSED
            image = self._pseudonym(case.image)
            if image != member.image and owners.get(image, member.patient) != member.patient:
                # The name now stands for the scan of another patient, who may be in another split.
                return Split.UNUSED
            return member.split

        return [split_of(case, member) for case, member in pairs]

    def _changed_contents(self, case: Candidate, member: Member) -> list[str]:
        """Return which of a case's "scans" and "labels" differ from those at the job's start."""
        now = self._member(case)
        has_contents = bool(member.content and now.content)
        if has_contents and member.content == now.content:
            return []
        changed = []
        has_other_spacing = bool(member.spacing) and member.spacing != now.spacing
        if has_other_spacing or (member.image and member.image != now.image):
            changed.append("scans")
        # A stored fingerprint may cover the labels alone, without the case's name.
        labels = {self._label_fingerprint(case), self._pseudonym(case.label)}
        if member.label and member.label not in labels:
            changed.append("labels")
        if has_contents and not changed:
            # The stored numbers are the same, so the names of the labels differ.
            changed.append("labels")
        return changed

    def _altered(
        self,
        candidates: Sequence[Candidate],
        matched: Sequence[Member | None],
        splits: Sequence[Split],
        members: Sequence[Member],
    ) -> tuple[str, ...]:
        """Return the pseudonyms of the cohort's cases that are missing, or have other scans or labels."""
        altered = {member for member in members if member.split in USED_SPLITS and not member.has_left}
        for case, member, split in zip(candidates, matched, splits, strict=True):
            if member is not None and split != Split.UNUSED and not self._changed_contents(case, member):
                altered.discard(member)
        return tuple(sorted(member.case for member in altered))

    def _changes(
        self,
        candidates: Sequence[Candidate],
        matched: Sequence[Member | None],
        splits: Sequence[Split],
        members: Sequence[Member],
    ) -> Changes:
        counts: Counter[str] = Counter()
        for case, member, split, is_out in zip(candidates, matched, splits, self._excluded(candidates), strict=True):
            counts["waiting"] += member is None and not is_out
            if member is None or split == Split.UNUSED:
                continue
            counts["used"] += 1
            counts["split"] += case.is_held_out and split != case.split
            for what in self._changed_contents(case, member):
                _log.warning("case %s has other %s than at the job's start", case.name, what)
                counts[what] += 1
        expected = sum(member.split in USED_SPLITS and not member.has_left for member in members)
        return Changes(
            waiting=counts["waiting"],
            missing=expected - counts["used"],
            changed_scans=counts["scans"],
            changed_labels=counts["labels"],
            unknown_opt_outs=len(self._unsettled(members)),
            other_split=counts["split"],
        )


def listed_patients(root: Path, key: bytes, members: Sequence[Member], lines: Sequence[Line]) -> dict[Line, set[str]]:
    """Return the patients of a cohort whom each line of the opt-outs in `root` means; none if it is ambiguous."""
    listed: dict[Line, set[str]] = {line: set() for line in lines}
    if not (members and lines):
        return listed
    index = CohortIndex([members])
    has_sites = is_pool(root)
    for line in lines:
        # The whole line is tried first, because a name may contain a comma. But it may begin with another column.
        written = line.text if line.name in names_in_line(line.text) else line.name
        site, name = unpooled_name(written) if has_sites else ("", written)
        person = index.find(NameQuery.of(key, name, site))
        if person.cases and not person.is_ambiguous(members):
            listed[line] = person.among(members)
    return listed


def _has_only_tested(earlier: Sequence[Member]) -> bool:
    """Return whether the earlier jobs have used this dataset, or else this site, for nothing but an external test."""
    of_dataset = [each for each in earlier if each.case] or earlier
    return all(each.split in (Split.TEST, Split.UNUSED) for each in of_dataset)


def _patients_in(uses: Mapping[str, Split], split: Split) -> set[str]:
    return {patient for patient, use in uses.items() if use == split}


def _leave_out(members: Sequence[Member], patients: set[str]) -> list[Member]:
    return [replace(each, split=Split.UNUSED) if each.patient in patients else each for each in members]


def _within_earlier_test(members: Sequence[Member], uses: Mapping[str, Split], listed: set[str]) -> list[Member]:
    """Keep new patients out of the test if the site has an earlier one, unless the hospital has `listed` them.

    Their labels may be predictions of the earlier model, and both models must be scored on the same patients.
    """
    if not _patients_in(uses, Split.TEST):
        return list(members)

    def split_of(member: Member) -> Split:
        if member.patient in uses or member.patient in listed:
            return member.split
        if member.split == Split.TEST:
            return Split.TRAINING
        return member.split

    return [replace(member, split=split_of(member)) for member in members]


def _without_later_visits(members: Sequence[Member], earlier: Sequence[Member], listed: set[str]) -> list[Member]:
    """Leave out the cases that a test patient has gained since the earlier jobs, unless the patient is `listed`."""
    tested = [each for each in earlier if each.split == Split.TEST]
    names = {each.case for each in tested if each.case}
    scans = {each.image for each in tested if each.image}
    known_cases = {each for each in members if each.case in names or each.image in scans}
    test_patients = _patients_in(earlier_uses(members, earlier), Split.TEST)
    returning = test_patients & {each.patient for each in known_cases}

    def split_of(member: Member) -> Split:
        if member in known_cases or member.patient in listed:
            return member.split
        if member.patient in returning:
            # Both models must be scored on the same cases.
            return Split.UNUSED
        return member.split

    return [replace(member, split=split_of(member)) for member in members]
