"""A dataset before and after its scans are read. Get one from `opening`, which also opens pools."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain, compress, pairwise
from typing import Any, Generic, TypeAlias

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked, Exclusion, T
from fedward_imaging.datasets.checking.cache.entries import open_record
from fedward_imaging.datasets.checking.incomplete import check_offered, with_incomplete_cases
from fedward_imaging.datasets.checking.near_duplicates.cases import NearCopies, resembling
from fedward_imaging.datasets.checking.near_duplicates.search import groups_of
from fedward_imaging.datasets.declarations.unread import Unread, find_unread, has_suspects
from fedward_imaging.datasets.opened.excluded_copies import Originals
from fedward_imaging.datasets.opened.misreadings import refuse_misreadings, refuse_unclear_cells
from fedward_imaging.datasets.opened.unnamed import with_names_of_model
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.reading.common_grid import with_common_grid
from fedward_imaging.datasets.refusals import ExplainedError, at_site
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.splits.lots import copies_of_held_out, shared_lots
from fedward_imaging.datasets.splits.members import candidate_of, check_consent_in_tables, opt_out_notices
from fedward_imaging.datasets.splits.notices import notices_of, with_fault_as_notice
from fedward_imaging.datasets.splits.patients import (
    case_patients,
    check_patients_are_known,
    group_cases,
    has_declared_patient,
)
from fedward_imaging.datasets.splits.set_aside import set_aside, with_misspelt_entries
from fedward_imaging.datasets.splits.split import (
    declared_splits,
    split_cases,
    without_unscorable_groups,
)
from fedward_imaging.datasets.splits.suspects import Suspects, check_suspects, find_suspects, suspect_notices
from fedward_imaging.datasets.splits.unknown_patients import OF_HOSPITAL, with_left_out_notice, without_known_patient
from fedward_imaging.io.formats import ending_of
from fedward_protocol.datasets.enrolment import Enrolment
from fedward_protocol.datasets.inspection import Inspection, Problem
from fedward_protocol.datasets.name_index import Named
from fedward_protocol.datasets.opt_out_forms import check_numbering
from fedward_protocol.datasets.opt_out_matching import Matches, match_lines
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

Reader: TypeAlias = Callable[[CaseTable], list[Checked[T]]]
"""Reads and checks every case of a folder, which holds only the cases that may be read."""

MAX_SEARCHED_CASES = 50_000
"""A larger dataset that declares all patients is split without the search for near-duplicates, which is quadratic."""
_NOT_READ = RefusedError(Reason.CASE_UNREADABLE, "the case is not in the job's cohort")


@dataclass(frozen=True, slots=True)
class PlacedCase(Generic[T]):
    """A case that has been read and checked, with its final patient and split.

    Attributes:
        patient: Cases with equal images have one patient, whatever the dataset declares.
    """

    checked: Checked[T]
    patient: str
    split: Split

    @property
    def case(self) -> Case:
        return self.checked.case


def _as_row(case: Case, patient: str, split: Split, exclusion: Exclusion | None) -> Case:
    declared = case.declared_patient or case.patient
    aliases = (case.patient, *case.aliases) if case.patient and case.patient not in case.aliases else case.aliases
    return replace(case, patient=patient, declared_patient=declared, aliases=aliases, split=split, exclusion=exclusion)


class Dataset:
    """A dataset whose patients, opt-outs and exclusions are known, but whose scans have not been read yet.

    Attributes:
        table: All that was found, also the excluded cases. Take cases from `declared` or `check` instead.
        channels: The channels that are read.
        enrolment: Restricts the cases to the cohort of the job in which this process runs, if there is one.
        opt_outs: The patients whom each line of the opt-outs means.
        set_aside: The names of the cases that the hospital has excluded by hand.
    """

    def __init__(self, found: CaseTable, selection: Selection) -> None:
        data = selection.data
        self._root = found.root
        self.selection = selection
        self.channels = selection.channels or found.channels
        self.table = with_misspelt_entries(with_common_grid(found))
        if selection.is_external:
            self.table = with_names_of_model(self.table, self.channels, data)
        if selection.may_lack_channels:
            self.table = with_incomplete_cases(self.table, self.channels)
        self._patients = case_patients(self.table, data)
        # The opt-outs are searched afresh, because the snapshot can be minutes old, and lacks hidden files.
        self.enrolment = Enrolment(
            found.root, has_test=bool(data.test_share), is_external=selection.is_external, is_fold=bool(data.fold)
        )
        check_consent_in_tables(self.table)
        self._is_enrolled = self.enrolment.wanted(list(map(candidate_of, self.table.cases, self._patients)))
        if self.enrolment.has_begun():
            self.table = with_fault_as_notice(self.table)
        self.opt_outs = self.enrolment.matches
        self._check_patients_are_read()
        self.set_aside = set_aside(self.table)
        self._without_patient = without_known_patient(self.table, has_opt_outs=self._has_opt_outs())
        self._copies: dict[str, Exclusion] = {}
        self._rows: list[Case] | None = None
        self._hold_back(self.opt_outs.excluded)
        others = (case for case, _ in self._without_opt_outs() if case.name not in self.set_aside)
        self._exclude_exact_copies(
            self._originals().with_similar_files(case for case in others if case.name not in self._copies)
        )
        self._erase_departed()

    def declared(self) -> list[Case]:
        """Return the table's rows: each case with its patient, its declared split and any reason to exclude it.

        Here every case has a patient, which may be its own name. The split is `UNDECIDED` if each job draws it, and
        `UNUSED` if the dataset's own split omits the case, or holds out another case of its patient. A job's cohort
        has no effect on the rows.

        Raises:
            RefusedError: MALFORMED if the dataset's split cannot be followed.
        """
        if self._rows is None:
            opted_out = self.opt_outs.excluded
            splits = declared_splits(self.table, self.selection.data)
            self._rows = []
            for case, patient, split in zip(self.table.cases, self._patients, splits, strict=True):
                exclusion = Exclusion.OPTED_OUT if patient in opted_out else self._exclusion(case)
                self._rows.append(_as_row(case, patient, split, exclusion))
        return list(self._rows)

    def declared_test_scans(self) -> list[Case]:
        """Return rows like those of `declared` for the scans without labels that dataset.json lists for testing."""
        opted_out = self.opt_outs_with_test_scans().excluded
        rows = []
        for case, patient in self._test_scans():
            exclusion = Exclusion.OPTED_OUT if patient in opted_out else Exclusion.TEST_SCAN
            rows.append(_as_row(case, patient, Split.TEST, exclusion))
        return rows

    def may_have_opted_out(self) -> frozenset[str]:
        """Return the names of the cases without a patient, if the dataset has opt-outs and declares other patients."""
        return self._without_patient if self._has_opt_outs() else frozenset()

    @cached_property
    def suspects(self) -> list[Suspects]:
        """The cases that seem to be one patient's, although the dataset does not declare that."""
        return find_suspects(self.table, self.selection.data, may_use_classes=self.selection.joins_near_copies)

    def suspected_lots(self) -> dict[str, str]:
        """Return `CheckedDataset.drawn_with` as far as it is known without reading a scan."""
        return self._lots(self._patients, [])

    def opt_outs_with_test_scans(self) -> Matches:
        """Return the patients whom each opt-out line names, searching the test scans that dataset.json lists too.

        The built-in tasks never read those scans, but a researcher's program may.
        """
        scans = self._test_scans()
        if not (scans and self.opt_outs.verdicts):
            return self.opt_outs
        pairs = [*zip(self.table.cases, self._patients, strict=True), *scans]
        lines = [each.line for each in self.opt_outs.verdicts]
        among_all = match_lines(lines, (candidate_of(case, patient).named(self._root) for case, patient in pairs))
        by_line = {each.line: each for each in among_all.verdicts}
        verdicts = (by_line.get(each.line, each) if each.fits_no_case else each for each in self.opt_outs.verdicts)
        return Matches(tuple(verdicts))

    def opt_out_notices(self) -> list[SiteFinding]:
        """Warn about the opt-outs that name no patient, or several, and about the cases that they hold back."""
        held_back = finding_about(
            self.copies(Exclusion.OPTED_OUT),
            Code.OPT_OUT_UNCLEAR,
            "cases may show a patient who has opted out, judging by their names or scans, and are left out too",
            "If they do, add them to the opt-outs before you delete any scan, or they will be used again. If only the "
            "names are alike, declare the patients.",
        )
        return [*opt_out_notices(self.table, self.selection.data, self.opt_outs), *held_back]

    def copies(self, exclusion: Exclusion) -> list[str]:
        """Return the names of the cases that an exclusion reaches only because they resemble an excluded case.

        Copied files and suspected patients are known from the start. `check` adds what only the voxels show.
        """
        return sorted(name for name, each in self._copies.items() if each is exclusion)

    def unread_declarations(self) -> Iterator[Unread]:
        """Yield the files that are not read, although they may exclude a case that is used."""
        if not has_suspects(self.table.snapshot):
            return iter(())
        rows = self.declared()
        are_members = self.enrolment.are_used(list(map(candidate_of, self.table.cases, self._patients)))
        unused = {
            row.name
            for row, is_member in zip(rows, are_members, strict=True)
            if row.exclusion or (row.split is Split.UNUSED and not (is_member or self.selection.is_external))
        }
        return find_unread(self.table, rows, unused)

    def check(self, read: Reader[T]) -> CheckedDataset[T]:
        """Read the cases that may be used, and split their patients.

        Raises:
            RefusedError: before any case is read, if the dataset lacks a channel, its split cannot be followed, a
                file with exclusions is not read, a declaration of patients is incomplete, or every case is excluded.
                Also if the dataset would be misread.
        """
        self.check_channels()
        if self.selection.refuses_misreadings:
            self.check_opt_outs()
        if self._refuses_misreadings():
            refuse_unclear_cells(
                self.table, {case.name: patient for case, patient in self._without_opt_outs()}, self.selection
            )
        if unread := next(self.unread_declarations(), None):
            raise unread.error()
        if self._refuses_misreadings():
            self.check_patients()
        wanted = self._wanted()
        results = iter(read(replace(self.table, cases=tuple(compress(self.table.cases, wanted)))))
        # The others count as unusable, so that they keep their rank in the split and no other patient moves.
        checked = [
            next(results) if is_wanted else Checked(case, problem=_NOT_READ)
            for case, is_wanted in zip(self.table.cases, wanted, strict=True)
        ]
        self.exclude_copies(checked)
        if any(map(self.copies, Exclusion)):
            pairs = zip(checked, self._wanted(), strict=True)
            checked = [each if is_wanted else Checked(each.case, problem=_NOT_READ) for each, is_wanted in pairs]
        placed = self._placed(checked)
        if self._refuses_misreadings():
            patients = {each.case.name: each.patient for each in placed.cases}
            refuse_misreadings(self.table, placed.read, patients, self.selection)
        return placed

    def draw_unread(self) -> CheckedDataset[None]:
        """Split the patients before any scan is read. Damaged files and copies can still move some of them."""
        pairs = zip(self.table.cases, self._wanted(), strict=True)
        return self._placed([Checked(case, problem=None if is_wanted else _NOT_READ) for case, is_wanted in pairs])

    def check_channels(self) -> None:
        """Raise RefusedError (MODALITY_MISSING) if the dataset lacks a channel that is read."""
        check_offered(self.table, self.channels)

    def check_opt_outs(self) -> None:
        """Refuse opt-outs in another numbering than the dataset's, which may mean any of its patients."""
        matches = self.opt_outs_with_test_scans()
        pairs = [*zip(self.table.cases, self._patients, strict=True), *self._test_scans()]
        cases = (candidate_of(case, patient).named(self._root) for case, patient in pairs)
        # A line may also name a scan that only another task reads.
        unused = (
            Named([], [""], [relative_path(self._root, path)]) for path in self.table.unused if ending_of(path.name)
        )
        check_numbering(matches, chain(cases, unused), self.enrolment.lines_without_patient(matches))

    def check_patients(self) -> None:
        """Refuse to draw a new split through patients whom the dataset has meant to declare, or may have to."""
        if self.selection.is_external or self.enrolment.has_begun():
            return
        pairs = zip(self.table.cases, self.declared(), strict=True)
        drawn = [case for case, row in pairs if row.split is Split.UNDECIDED and not row.exclusion]
        labelled = [case for case in drawn if case.is_labelled]
        data = self.selection.data
        check_patients_are_known(self.table, data, labelled)
        suspects = self.suspects
        if not self.selection.joins_near_copies and any(each.are_too_large for each in suspects):
            # A private job stops only where the data check does, which tells a class's prefix from a patient's.
            suspects = find_suspects(self.table, data, may_use_classes=True)
        undeclared = {case.name for case in labelled if not has_declared_patient(case, self.table, data)}
        check_suspects(self.table, suspects, undeclared)

    def exclude_copies(self, checked: Sequence[Checked[Any]]) -> None:
        """Exclude those of the checked cases that repeat an excluded case, or nearly repeat an opted-out scan."""
        self._exclude_exact_copies(checked)
        remaining = {each.case.name: each.signature for each in checked if each.case.name not in self._copies}
        originals = self._originals().opted_out_signatures() if any(remaining.values()) else []
        while any(originals):
            signatures = [remaining.get(case.name, b"") for case in self.table.cases]
            self._hold_back(
                {self._patients[at] for at in resembling(self._root, originals, signatures, self._patients)}
            )
            # The other scans of these patients can have near-duplicates too.
            originals = [remaining.pop(name) for name in self.copies(Exclusion.OPTED_OUT) if name in remaining]
        if self.copies(Exclusion.OPTED_OUT):
            self._erase_departed()

    def notices_about(self, checked: Sequence[Checked[Any]]) -> list[SiteFinding]:
        """Return the warnings about the files, the patients and the split, once the cases have been checked."""
        notices = notices_of(self.table, checked, self.selection.data)
        return with_left_out_notice(notices, self.left_out_without_patient())

    def left_out_without_patient(self) -> list[str]:
        """Return the names of the cases that would be used if the dataset declared their patients."""
        cases = (case for case, _ in self._without_opt_outs())
        return sorted(case.name for case in cases if self._exclusion(case) is Exclusion.NO_PATIENT)

    def _refuses_misreadings(self) -> bool:
        # A begun job keeps its cohort, and the sites of a pool were checked as a whole when it was written.
        return self.selection.refuses_misreadings and not (self.enrolment.has_begun() or self.table.origins)

    def _has_opt_outs(self) -> bool:
        return any(not verdict.line.is_header for verdict in self.opt_outs.verdicts)

    def _check_patients_are_read(self) -> None:
        """Refuse opt-outs while the table of patients is unusable, because they would miss a patient's other scans."""
        fault = self.table.tables.patients_fault
        if fault is None or not self._has_opt_outs() or any(case.patient for case in self.table.cases):
            return
        cause = "the opt-outs cannot be followed without the table of patients, and "
        raise ExplainedError(Reason.MALFORMED, cause + fault.cause, cause + at_site(fault).cause, fault.remedy)

    def _placed(self, checked: Sequence[Checked[T]]) -> CheckedDataset[T]:
        """Give each checked case its final patient and split."""
        data = self.selection.data
        selection = self.selection
        patients = case_patients(self.table, data, checked)
        if self._needs_search(checked):
            near_copies = NearCopies.among(checked, patients, self._root)
        else:
            near_copies = NearCopies([each.case for each in checked], [b""] * len(checked), [], self._root)
        copies = near_copies.groups() if self._joins_near_copies() else []
        drawn_with = self._lots(patients, copies)
        if selection.is_external:
            splits = [Split.TEST if each.is_usable else Split.UNUSED for each in checked]
        else:
            splits = split_cases(
                self.table,
                checked,
                data,
                selection.seed,
                drawn_with,
                selection.min_cases,
                may_use_classes=selection.joins_near_copies,
                is_program=selection.is_program,
            )
            if selection.fits_split_to_classes:
                splits = without_unscorable_groups(self.table, patients, splits, data, selection.min_cases)
        left_out = copies_of_held_out(self.table, splits, copies) if not selection.is_external else set()
        splits = [Split.UNUSED if position in left_out else split for position, split in enumerate(splits)]
        cases = list(map(PlacedCase, checked, patients, splits))
        names = frozenset(checked[position].case.name for position in left_out)
        return CheckedDataset(self, cases, near_copies.with_splits(splits), drawn_with, names)

    def _lots(self, patients: Sequence[str], copies: Sequence[set[int]]) -> dict[str, str]:
        """Return the lots of the suspected patients, and of the groups of near-duplicates in `copies`."""
        suspected = [group for each in self.suspects if each.are_likely for group in each.groups]
        if not (suspected or copies):
            return {}
        declared: Sequence[Split] = [Split.UNDECIDED] * len(patients)
        if not self.selection.is_external:
            declared = declared_splits(self.table, self.selection.data)
        return shared_lots(patients, declared, [*suspected, *copies])

    def _joins_near_copies(self) -> bool:
        """Return whether near-duplicates affect the split. The data check and a trainer must agree on that."""
        if not self.selection.joins_near_copies:
            return False
        cases = self.table.cases
        is_large = len(cases) > MAX_SEARCHED_CASES
        return not (is_large and all(has_declared_patient(case, self.table, self.selection.data) for case in cases))

    def _needs_search(self, checked: Sequence[Checked[Any]]) -> bool:
        """Return whether to search for near-duplicates, which takes quadratic time.

        The data check always does, for its warning. A trainer does only if they can change its cohort.
        """
        if not (self.selection.searches_near_copies and any(each.signature for each in checked)):
            return False
        if not self.enrolment.is_in_job():
            return True
        if self.enrolment.has_begun() or not self._joins_near_copies():
            return False
        # An external site draws no split, but must not test the near-duplicate of a case that the model has seen.
        return not self.selection.is_external or self.enrolment.follows_other_jobs()

    def _exclude_exact_copies(self, checked: Sequence[Checked[Any]]) -> None:
        of_opted_out, of_set_aside = self._originals().copies_among(checked)
        self._copies = dict.fromkeys(of_set_aside, Exclusion.SET_ASIDE) | self._copies
        self._hold_back(self._patients_of(of_opted_out))

    def _hold_back(self, patients: Collection[str]) -> None:
        """Exclude the cases of these patients, and of all who seem to be the same person, as if they had opted out."""
        self._rows = None
        if not patients:
            return
        held = set(patients).union(*(group for group in self._same_people if not group.isdisjoint(patients)))
        self._copies |= {
            case.name: Exclusion.OPTED_OUT for case, patient in self._without_opt_outs() if patient in held
        }

    @cached_property
    def _same_people(self) -> list[set[str]]:
        """The groups of patients who may be one person. Every job holds back those whom the data check does."""
        groups = (
            group for each in find_suspects(self.table, OF_HOSPITAL, may_use_classes=True) for group in each.groups
        )
        return groups_of(link for group in groups for link in pairwise(self._patients[at] for at in group))

    def _patients_of(self, cases: Collection[str]) -> set[str]:
        names = set(cases)
        return {patient for case, patient in zip(self.table.cases, self._patients, strict=True) if case.name in names}

    def _erase_departed(self) -> None:
        """Erase from the record the files that are gone, and those of the patients who have opted out."""
        staying = (
            case for case, _ in self._without_opt_outs() if self._copies.get(case.name) is not Exclusion.OPTED_OUT
        )
        files = [path for case in staying for path in case.files]
        if not self.opt_outs.verdicts:  # otherwise a file that only another task reads may be such a patient's
            files += self.table.unused
        with open_record(self._root) as record:
            record.keep_only(files)

    def _test_scans(self) -> list[tuple[Case, str]]:
        """Return the test scans that dataset.json lists and that are not in `folder.cases`, each with its patient."""
        known = {(case.name, case.image_files) for case in self.table.cases}
        scans = [case for case in self.table.test_cases if (case.name, case.image_files) not in known]
        return list(zip(scans, group_cases(scans, self.selection.data.patient_pattern), strict=True))

    def _without_opt_outs(self) -> list[tuple[Case, str]]:
        """Return the cases whose patients have not opted out, each with its patient."""
        opted_out = self.opt_outs.excluded
        pairs = zip(self.table.cases, self._patients, strict=True)
        return [(case, patient) for case, patient in pairs if patient not in opted_out]

    def _originals(self) -> Originals:
        patients = self.opt_outs_with_test_scans().excluded | self._patients_of(self.copies(Exclusion.OPTED_OUT))
        pairs = [*zip(self.table.cases, self._patients, strict=True), *self._test_scans()]
        opted_out = [case for case, patient in pairs if patient in patients and case.images]
        aside = [case for case in self.table.cases if case.name in self.set_aside]
        return Originals(self.table, self.channels, opted_out, aside)

    def _exclusion(self, case: Case) -> Exclusion | None:
        if case.name in self._copies:
            return self._copies[case.name]
        if case.name in self.set_aside:
            return Exclusion.SET_ASIDE
        is_counted_for_class = self.selection.counts_other_classes and case.has_other_class
        is_counted_for_row = self.selection.counts_empty_targets and bool(case.lines)
        if self.table.is_unclassified(case) and not (is_counted_for_class or is_counted_for_row):
            return Exclusion.NO_CLASS
        if case.name in self._without_patient:
            return Exclusion.NO_PATIENT
        return None

    def _wanted(self) -> list[bool]:
        """Return for each case whether it is read."""
        exclusions = [each.exclusion for each in self.declared()]
        of_enrolled = set(compress(exclusions, self._is_enrolled))
        if None not in of_enrolled:
            raise RefusedError(Reason.DATASET_EMPTY, *self._why_empty(of_enrolled))
        return [is_enrolled and each is None for each, is_enrolled in zip(exclusions, self._is_enrolled, strict=True)]

    def _why_empty(self, exclusions: set[Exclusion | None]) -> tuple[str, str]:
        """Return the error's cause and remedy for a dataset whose cases are all excluded, for example by opt-outs."""
        if Exclusion.SET_ASIDE in exclusions:
            return "all cases are set aside", 'shorten "setAside" in dataset.json'
        if Exclusion.NO_CLASS in exclusions:
            return "no case of the job has a class", "restore the labels, or add some"
        if Exclusion.NO_PATIENT in exclusions:
            return "no case is left whose patient is declared", "declare the patients of all scans"
        if unclear := next((each for each in self.opt_outs.objections() if each.held), None):
            return f"no case can be used because of {unclear.message}", ""
        return (
            f"none of {len(self.table.cases)} cases can be used: their patients have opted out, or they were added "
            "or renamed after the job began",
            "restore the data, or start a new job",
        )


@dataclass(frozen=True, slots=True)
class CheckedDataset(Generic[T]):
    """A dataset that has been read and split, as a new job would split it.

    Attributes:
        cases: One for each case of the folder. An excluded case counts as unusable.
        drawn_with: For each patient who stays with suspects or near-duplicates in a drawn split, the name of their
            lot. They remain different patients for counts and privacy.
        copies_of_held_out: The names of the cases that are left out, because a declared split holds out a
            near-duplicate.
    """

    dataset: Dataset
    cases: Sequence[PlacedCase[T]]
    near_copies: NearCopies = field(default_factory=NearCopies)
    drawn_with: Mapping[str, str] = field(default_factory=dict)
    copies_of_held_out: frozenset[str] = frozenset()

    @property
    def read(self) -> list[Checked[T]]:
        """The outcome of reading and checking each case that was not excluded."""
        return [each.checked for each in self.cases if each.checked.problem is not _NOT_READ]

    @property
    def unusable(self) -> list[PlacedCase[T]]:
        """The cases that were not excluded, but cannot be used."""
        return [each for each in self.cases if each.checked.problem not in (None, _NOT_READ)]

    @property
    def used(self) -> list[PlacedCase[T]]:
        """The cases that are assigned to training, validation or test."""
        return [each for each in self.cases if each.split.is_used]

    def notices(self) -> list[SiteFinding]:
        """Return the warnings about the files, the patients and the split."""
        dataset = self.dataset
        copies = finding_about(
            dataset.copies(Exclusion.SET_ASIDE),
            Code.CASES_REPEATED,
            "cases are copies of cases that are set aside, and are left out too",
            'Remove the copies. To use such a case once, take it out of "setAside".',
        )
        notices = dataset.notices_about([each.checked for each in self.cases])
        notices += suspect_notices(dataset.table, dataset.suspects, [each.split for each in self.cases])
        return [*notices, *copies, *self.near_copies.notices()]

    def counts(self) -> Inspection:
        """Return how many cases were read, are labelled and are usable, and how often each problem occurs.

        Cases that are duplicates of another case are not counted.
        """
        distinct = [each for each in self.read if each.copy_of is None]
        problems = Counter(Problem(each.problem.reason.value) for each in distinct if each.problem is not None)
        problems[Problem.FOLDER_UNREADABLE] = self.dataset.table.snapshot.unopened
        return Inspection(
            cases=len(distinct),
            labelled=sum(each.values is not None for each in distinct),
            complete=sum(each.is_usable for each in distinct),
            # Sorted, because the order in which they were found is the order of the cases' names.
            problems={problem: count for problem, count in sorted(problems.items()) if count},
        )
