"""Give each case its patient. `find_patients` has the whole rule, which is the same for every task."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace

from fedward_imaging.datasets.case_table import Suspicion
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import DESCRIPTION, Description, invalid
from fedward_imaging.datasets.names import CaseNames, normal_name
from fedward_imaging.datasets.parsing.split_names import is_container
from fedward_imaging.datasets.parsing.words import folders_of
from fedward_imaging.datasets.refusals import ExplainedError, competing, setting
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits import patient_folders
from fedward_imaging.datasets.splits.patients import group_cases, match_given, merge_patients, with_common_patients
from fedward_imaging.datasets.tables.given import Given, first_values
from fedward_imaging.datasets.tables.rows import Authority, Rows
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason


@dataclass(frozen=True, slots=True)
class Patients:
    """The cases with their patients.

    Attributes:
        test_cases: The scans without labels that dataset.json lists for testing.
        source: Where the patients come from; empty if nothing gives any.
        are_distinct: The cases belong to different patients, unless a source joins them.
        follows_tables: All cases that a table gives one patient have one.
        suspicions: The signs of patients that nothing declares, apart from the names of the cases.
    """

    cases: Sequence[Case]
    test_cases: Sequence[Case]
    source: str
    are_distinct: bool
    follows_tables: bool
    suspicions: tuple[Suspicion, ...]
    findings: tuple[SiteFinding, ...]


def declared_patients(
    description: Description, cases: Sequence[Case], test_cases: Sequence[Case], listed_in: str
) -> list[Given[str]]:
    """Return the patients in the fields of dataset.json, and then those that the cases were `listed_in` a source with.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if a field fits no case.
    """
    scans = [*cases, *test_cases]
    declared = [Given.by(DESCRIPTION, scans, _mapped_patients(description, scans))]
    has_map = description.patient_pattern or description.patients
    if level := description.patient_level:
        names = patient_folders.folders_at(description.folder, scans, level)
        if not any(names):
            raise invalid('has a "patientFolder" below the deepest folder', "count from 1 for those beside it")
        declared.append(Given.by(f"the folders of level {level}", scans, names))
    elif has_map and not any(map(declared[0].of, cases)):
        raise invalid('has "patients" or a "patientPattern" that fit no case', "use the names of cases, without folder")
    declared.append(Given.by(listed_in, scans, [case.patient for case in scans]))
    return [source for source in declared if source.values]


def with_patients(cases: Sequence[Case], sources: Sequence[Given[str]]) -> list[Case]:
    """Give each case its patient in the first source that has one. An opt-out can use the name in any of them."""
    named = []
    for case in cases:
        names = [name for source in sources if (name := source.of(case))]
        if names or case.patient:
            aliases = tuple(dict.fromkeys([*case.aliases, *names]))
            named.append(replace(case, patient=names[0] if names else None, aliases=aliases))
        else:
            named.append(case)
    return named


def find_patients(
    snapshot: Snapshot,
    rows: Rows,
    test_cases: Sequence[Case],
    declared: Sequence[Given[str]],
    *,
    reads_folders: bool,
    keeps_names: bool = False,
    suspicions: Sequence[Suspicion] = (),
    of_case_table: Given[str] | None = None,
) -> Patients:
    """Name each case's patient after the first source that has one, and join the cases that any declaration joins.

    Args:
        snapshot: The dataset's folder.
        rows: The cases, and what tables and folders of classes say about them.
        test_cases: The scans without labels that dataset.json lists for testing.
        declared: The result of `declared_patients`.
        reads_folders: Folders may be patients. That is not so if dataset.json lists the cases.
        keeps_names: The tables count only if they group cases. New names alone would change a drawn split.
        suspicions: The signs of patients in the paths by which the cases were found.
        of_case_table: The one of `declared` that is the table of cases, if any.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if folders may be patients, but also years, centres or portions, or
            if a table joins cases that the table of cases gives different patients.
    """
    description = snapshot.description
    of_classes, beside, of_studies = (
        [each for each in rows.patients if each.authority is authority]
        for authority in (Authority.CLASSES, Authority.BESIDE, Authority.STUDY)
    )
    distinct_by = DESCRIPTION if description.has_distinct_patients else ""
    if keeps_names:
        by_tables = with_patients(rows.cases, [*of_classes, *beside, *of_studies])
        if _count(by_tables) == len(by_tables) and all(case.patient for case in by_tables):
            distinct_by = distinct_by or first_values(by_tables, [*of_classes, *beside, *of_studies])[1]
        if _count(by_tables) >= _count(rows.cases):
            of_classes, beside, of_studies = [], [], []

    declarations = [*of_classes, *declared, *beside]
    of_folders = []
    if reads_folders and description.patient_level is None:
        named = with_patients(rows.cases, [*declarations, *of_studies])
        of_folders = _folder_patients(snapshot, named, rows.patient_folders, is_given=bool(declarations))
    sources = [*declarations, *of_folders, *of_studies]
    cases = with_patients(rows.cases, sources)
    _, source = first_values(cases, sources)
    if of_classes and declared:
        cases = with_common_patients(cases, with_patients(cases, declared))

    # Taking two people for one costs a little data. Taking one for two tests the model on a patient who trained it.
    scans = [*cases, *with_patients(test_cases, sources)]
    of_any_table = Given.by("a table", scans, [case.table_patient for case in scans])
    if of_case_table:
        _check_table_of_cases(cases, of_case_table, [*of_classes, *beside, of_any_table])
    for joining in (*declarations, of_any_table):
        scans, source = join_patients(scans, source, joining, len(cases))
    cases, tested = scans[: len(cases)], scans[len(cases) :]

    suspected = (*suspicions, *rows.suspicions)
    if declarations:
        suspected = tuple(each for each in suspected if each.joins_declared)
    elif not description.declares_patients:
        suspected += _shared_folders(description, [case for case in cases if case.classes or not rows.targets])
    findings = _placeholder_findings(cases)
    follows_tables = bool(rows.patients) and not findings
    return Patients(cases, tested, source or distinct_by, bool(distinct_by), follows_tables, suspected, findings)


def _check_table_of_cases(cases: Sequence[Case], own: Given[str], tables: Sequence[Given[str]]) -> None:
    """Refuse a table that joins the `own` patients of the table of cases, because that would undo a correction."""
    for table in tables:
        links = _links(cases, table, len(cases))
        first: dict[str, Case] = {}
        for case, link in zip(cases, links, strict=True):
            if not (link and own.of(case)):
                continue
            other = first.setdefault(link, case)
            if caseless(own.of(other) or "") != caseless(own.of(case) or ""):
                cause = "the table of cases gives two cases different patients, but another table gives them the same"
                explanation = f"{cause} ({table.of(case)} for {other.name} and {case.name})"
                remedy = "make both agree, or remove the column of patients from the other table, such as labels.csv"
                raise ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, explanation, remedy)


def _mapped_patients(description: Description, cases: Sequence[Case]) -> list[str | None]:
    """Return the patient that dataset.json's map, or else its pattern, gives each case."""
    pattern = description.patient_pattern
    if not (pattern or description.patients):
        return []
    names = CaseNames(case.name for case in cases)
    mapped = {names.resolve(name): patient for name, patient in description.patients.items()}
    found = []
    for case in cases:
        patient = mapped.get(normal_name(case.name))
        if pattern and not patient:
            patient = match_given(pattern, case.name, f'"patientPattern" in {DESCRIPTION}')
        found.append(patient)
    return found


def _count(cases: Sequence[Case]) -> int:
    return len(set(group_cases(cases, None)))


def join_patients(scans: list[Case], source: str, joining: Given[str], count: int) -> tuple[list[Case], str]:
    """Join the patients whose scans have one patient in `joining`, and then add that to their `source`.

    All others keep their names, and so their split. The first `count` scans are the cases.
    """
    links = _links(scans, joining, count)
    given = list(filter(None, links))
    if len(set(given)) == len(given):
        return scans, source
    before = group_cases(scans, None)
    after = merge_patients(before, links)
    grown = {new for old, new in zip(before, after, strict=True) if old != new}
    if not grown:
        return scans, source
    joined = [
        replace(case, patient=new, declared_patient=case.declared_patient or old, aliases=(*case.aliases, old))
        if new in grown
        else case
        for case, old, new in zip(scans, before, after, strict=True)
    ]
    return joined, f"{source}, joined with those of {joining.source}" if source else joining.source


def _links(scans: Sequence[Case], source: Given[str], count: int) -> list[str | None]:
    """Return each scan's patient in a source.

    If it has only one name, and gives it to most of the `count` cases, that is a placeholder such as "anonymous".
    """
    links = [caseless(name) if name else None for name in map(source.of, scans)]
    given = list(filter(None, links))
    is_placeholder = len(set(given)) == 1 and 2 * len(given) > count
    return [None] * len(links) if is_placeholder else links


def _placeholder_findings(cases: Sequence[Case]) -> tuple[SiteFinding, ...]:
    """Warn if a patient of a table was taken for a placeholder, and so counts as several."""
    of_tables = {position: caseless(case.table_patient) for position, case in enumerate(cases) if case.table_patient}
    patients = group_cases(cases, None) if of_tables else []
    counted = defaultdict(set)
    for position, name in of_tables.items():
        counted[name].add(patients[position])
    return finding_about(
        [cases[position].name for position, name in of_tables.items() if len(counted[name]) > 1],
        Code.SAME_PATIENT_SUSPECTED,
        "a table gives all its cases the same patient, which is taken for a placeholder",
        "If they are one person's, declare that in dataset.json. Otherwise remove the table's column of patients.",
    )


def _folder_patients(
    snapshot: Snapshot, cases: Sequence[Case], grouping: Sequence[str | None], *, is_given: bool
) -> list[Given[str]]:
    """Return the folders that seem to be patients. `grouping` has each case's folder in the dataset's layout, if any.

    `is_given` says that another source, such as a table, already names patients. Folders are then used only if they
    surely are patients. They serve as further names of the patients, and cover the cases that the other source omits.
    """
    root = snapshot.root
    if patient_folders.hold_several_subjects(root, cases, grouping):
        grouping = patient_folders.grouping_folders(root, cases)
    names = grouping if any(grouping) else _named_patients(snapshot, cases)
    members = [(case, name) for case, name in zip(cases, names, strict=False) if name]
    if not members:
        return []
    first, name = members[0]
    folders = folders_of(snapshot.description.folder, first.files[0])
    level = folders.index(name) + 1 if name in folders else 1
    found = [Given.by(f"the folders of level {level}", cases, names)]
    distinct = Counter(name for _, name in members)
    are_collections = patient_folders.are_collections(distinct)
    may_be_portions = patient_folders.may_be_portions(root, members)
    if is_given:
        are_sure = not (are_collections or may_be_portions) and patient_folders.are_surely_patients(members)
        return found if are_sure else []
    choices = [
        f"{setting('patientFolder', 0)} if no folder is a patient",
        f"{setting('patientFolder', level)} if {name} is one",
    ]
    # Trials number their patients from 2001 too, and many folders give a sound split whatever they are.
    if are_collections and len(distinct) < patient_folders.MANY_PATIENTS:
        raise competing("folders that are named like years or centres may hold one patient each, or many", choices)
    is_too_large = patient_folders.is_too_large(max(distinct.values()), len(cases))
    if may_be_portions or (is_too_large and not patient_folders.are_named_patients(distinct)):
        if len(folders) > level and not is_container(folders[level]):
            choices.append(f"{setting('patientFolder', level + 1)} if {folders[level]} is one")
        raise competing("numbered folders with many scans may hold one patient each, or many", choices)
    return found


def _named_patients(snapshot: Snapshot, cases: Sequence[Case]) -> Sequence[str | None]:
    """Return for each case its folder's name, if the folders are named like patients, such as P01 or patient_7.

    The result is empty unless some folder groups cases that would otherwise count as different patients.
    """
    names = patient_folders.grouping_folders(snapshot.root, cases)
    patients = group_cases(cases, None) if names else []
    members = {(name, patient) for name, patient in zip(names, patients, strict=True) if name}
    distinct = {name for name, _ in members}
    return names if len(distinct) < len(members) and patient_folders.are_named_patients(distinct) else ()


def _shared_folders(description: Description, cases: Sequence[Case]) -> tuple[Suspicion, ...]:
    """Return the folders that look like patients, although their cases count as different ones."""
    cases = [case for case in cases if case.images]
    level = patient_folders.joining_level(description.folder, cases, group_cases(cases, None))
    if not level:
        return ()
    named = zip(cases, patient_folders.folders_at(description.folder, cases, level), strict=True)
    patients = {case.image_files[0]: name for case, name in named if name}
    remedy = "If these folders are patients, add to dataset.json:"
    return (Suspicion(patients, "their folders", remedy, setting("patientFolder", level)),)
