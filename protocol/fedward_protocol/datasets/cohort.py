"""A job's cohort at one site: its cases and their split, fixed when the job first reads the data.

A cohort holds no name. Cases, patients and contents are keyed hashes, and the gateway, which stores it, lacks the key.

For the same reason, a stored cohort cannot be converted. Those without a number lack the fields that were added after
them, and each field's default means "unknown".
"""

from __future__ import annotations

import hashlib
import hmac
import unicodedata
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Annotated

from pydantic import AfterValidator, AwareDatetime, Field, PlainSerializer, TypeAdapter

from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Frozen, JobIdentity
from fedward_protocol.splits import Split

KEY_FILE = "cohort-key"
"""The name of the site's key, beside a trainer's job token."""
KEY_NBYTES = 32
MOST_NBYTES = 64 << 20
"""The largest stored cohort: several hundred thousand cases."""
_VERSION = 1
"""Raise this only for a change that a reader cannot ignore. A reader refuses a higher number."""


Pseudonym = Annotated[str, Field(pattern=r"^([0-9a-f]{16})?$")]
Count = Annotated[int, Field(ge=0, le=100_000_000)]


def _decided(split: Split) -> Split:
    if split is Split.UNDECIDED:
        raise ValueError("a cohort fixes the split of each case")
    return split


FixedSplit = Annotated[Split, AfterValidator(_decided), PlainSerializer(str), Field(alias="part")]
"""A case's split in a cohort, which is stored as "part". An unused case existed when the job began."""


def pseudonym(key: bytes, name: str) -> str:
    """Return a name's or digest's HMAC under `key` as 16 hex digits, or an empty string if the name is empty."""
    text = unicodedata.normalize("NFC", name).encode(errors="surrogatepass")
    return hmac.digest(key, text, "sha256")[:8].hex() if name else ""


def key_id(key: bytes) -> str:
    """Return a hash that identifies a key without revealing it."""
    return pseudonym(key, "\0key")


def sealed(key: bytes, case: str, digest: str) -> str:
    """Encrypt the first 16 hex digits of a digest for the case with this pseudonym, or decrypt the result again.

    Unlike a keyed hash, this lets the holder of two jobs' keys compare their cases. The digest must cover a whole scan,
    so that nobody can guess it from two sealed versions of one case.
    """
    if not digest:
        return ""
    pad = pseudonym(key, f"\0content\0{case}")
    return f"{int(digest[:16], 16) ^ int(pad, 16):016x}"


@dataclass(frozen=True, slots=True)
class Member:
    """One case of a cohort, under pseudonyms.

    Attributes:
        image: the fingerprint of the case's scans at the job's start; empty if unknown or erased.
        label: the fingerprint of the case's labels at the job's start; empty if unknown or erased.
        has_left: the patient has opted out since the job's start. That is never undone.
        patient_names: further names and spellings of the patient; see `cohort_names`. Empty if unknown.
        case_names: the same for the case, its scans and their folder.
        content: the `sealed` digest of the scans, spacing, channel names and named labels at the job's start; empty
            if unknown or erased.
        latest: the same when the case was last read; empty if that equals `content`.
        spacing: the fingerprint of the voxels' size at the job's start; empty if unknown or erased.
        has_patient_id: the patient's name is a declared ID, and not just that of a file; None if unknown.
    """

    case: Pseudonym
    patient: Pseudonym
    split: FixedSplit
    image: Pseudonym = ""
    label: Pseudonym = ""
    has_left: bool = False
    patient_names: tuple[Pseudonym, ...] = ()
    case_names: tuple[Pseudonym, ...] = ()
    content: Pseudonym = ""
    latest: Pseudonym = ""
    spacing: Pseudonym = ""
    has_patient_id: bool | None = None

    @property
    def last_content(self) -> str:
        """The `sealed` digest of the case as it was last read; empty if unknown or erased."""
        return self.latest or self.content

    def without_fingerprints(self) -> Member:
        """Return the member without the hashes of its scans and labels, which reveal its class to a key holder."""
        return replace(self, image="", label="", content="", latest="", spacing="")


@dataclass(frozen=True, slots=True)
class Changes:
    """How the data differed from the cohort when they were last read.

    Attributes:
        waiting: new cases, which only a later job uses.
        missing: members that are gone, unusable, or held back by an unclear opt-out.
        changed_scans: members with other images than at the start.
        changed_labels: members with other labels than at the start.
        unknown_opt_outs: lines of the opt-outs that do not name exactly one patient.
        other_split: members that the dataset's own split holds out, and that the job has in another split.
    """

    waiting: Count = 0
    missing: Count = 0
    changed_scans: Count = 0
    changed_labels: Count = 0
    unknown_opt_outs: Count = 0
    other_split: Count = 0


@dataclass(frozen=True, slots=True)
class Cohort:
    """The cases that a job uses at a site. There are no members until the cohort is fixed.

    Attributes:
        key: the `key_id` of the key from which the pseudonyms are derived.
        earlier: the members of the jobs whose model this job continues; empty once the cohort is fixed.
        study: the members of the first job under the same approval of a study; empty once the cohort is fixed.
        altered: the cases that were missing, or had other scans or labels, when the data were last read.
        version: the number of the format in which the cohort was stored; 0 if it has none.
    """

    key: Pseudonym = ""
    members: tuple[Member, ...] = ()
    changes: Changes = Changes()
    earlier: tuple[Member, ...] = ()
    study: tuple[Member, ...] = ()
    altered: tuple[Pseudonym, ...] = ()
    version: Annotated[int, Field(ge=0, le=_VERSION)] = field(default=0, compare=False)

    @classmethod
    def parse(cls, text: bytes) -> Cohort:
        """Parse a cohort from JSON, or raise a ValueError if it is invalid."""
        return _COHORT.validate_json(text)

    def to_json(self) -> bytes:
        return _COHORT.dump_json(replace(self, version=_VERSION), exclude_defaults=True, by_alias=True)

    def digest(self) -> str:
        """Return the SHA-256 of the key's ID and the members. It changes when a patient opts out."""
        # Audit logs record this digest, so it covers neither the format's number nor fields that were added later.
        covered = Cohort(self.key, self.members).without_other_names()
        return hashlib.sha256(_COHORT.dump_json(covered, exclude_defaults=True, by_alias=True)).hexdigest()

    def digest_of(self, split: Split) -> str:
        """Return a text that changes when a case of this split leaves, goes missing or is corrected."""
        altered = set(self.altered)
        used = (member for member in self.members if member.split == split and not member.has_left)
        contents = sorted((member.case, member.last_content, member.case in altered) for member in used)
        return hashlib.sha256(repr(contents).encode()).hexdigest()

    def cases(self, split: Split) -> int:
        return sum(member.split == split and not member.has_left for member in self.members)

    def patients(self, split: Split) -> int:
        return len({member.patient for member in self.members if member.split == split and not member.has_left})

    def patients_who_left(self) -> int:
        return len(self.departed())

    def patients_with(self, pseudonyms: Iterable[str]) -> frozenset[str]:
        """Return the pseudonyms of the patients meant by `pseudonyms`, each of which may be a patient's or a case's."""
        owners = {member.case: member.patient for member in self.members}
        owners |= {member.patient: member.patient for member in self.members}
        return frozenset(owners[each] for each in pseudonyms if each in owners)

    def departed(self) -> frozenset[str]:
        """Return the pseudonyms of the patients who have opted out since the job's start."""
        return frozenset(member.patient for member in self.members if member.has_left)

    def without_fingerprints(self, patients: Container[str]) -> Cohort:
        """Return the cohort without anything that derives from these patients' scans and labels."""
        members = (each.without_fingerprints() if each.patient in patients else each for each in self.members)
        return replace(self, members=tuple(members))

    def without_other_names(self) -> Cohort:
        """Return the cohort with only the fields that every stored one has: no other names or sealed contents."""
        members = (
            Member(member.case, member.patient, member.split, member.image, member.label, member.has_left)
            for member in self.members
        )
        return replace(self, members=tuple(members))

    def as_earlier(self, *, is_same_dataset: bool, is_same_site: bool = True) -> tuple[Member, ...]:
        """Return the members for a job that continues this one, with only the names that still identify them.

        A scan identifies its patient everywhere, a declared ID within its site, and a file's name within its dataset.
        """
        members = self.without_other_names().members
        if is_same_dataset:
            return members
        cases = {each.case for each in members}

        def keeps_patient(member: Member) -> bool:
            if member.has_patient_id is None:
                # A patient who is not declared is named after a case.
                return is_same_site and member.patient not in cases
            return is_same_site and member.has_patient_id

        pairs = zip(members, map(keeps_patient, self.members), strict=True)
        return tuple(replace(each, case="", patient=each.patient if is_kept else "") for each, is_kept in pairs)

    def follows(self, before: Cohort) -> bool:
        """Return whether this cohort has the same members and split as `before`, except for further opt-outs."""
        if self.key != before.key or len(self.members) != len(before.members):
            return False
        pairs = zip(self.without_other_names().members, before.without_other_names().members, strict=True)
        bare = ((now.without_fingerprints(), then.without_fingerprints()) for now, then in pairs)
        return all(now in (then, replace(then, has_left=True)) for now, then in bare)

    def updated_by(self, found: Cohort) -> Cohort:
        """Return `found`, the cohort that a training program has just reported, merged with this stored one.

        Members keep their stored hashes of scans and labels, so an erased hash never comes back. Patients who have
        opted out in `found` lose theirs.
        """
        pairs = zip(self.members or found.members, found.members, strict=True)
        members = (replace(then, has_left=now.has_left, latest=now.latest if then.image else "") for then, now in pairs)
        return replace(found, members=tuple(members)).without_fingerprints(found.departed())

    def has_corrections_since(self, before: Cohort, split: Split) -> bool:
        """Return whether a case of a split has other scans or labels than when `before` was reported."""
        for now, then in zip(self.members, before.members, strict=False):
            is_known = now.last_content and then.last_content
            if now.split == split and is_known and now.last_content != then.last_content:
                return True
        return False

    def has_other_cases_than(self, before: Cohort, split: Split) -> bool:
        """Return whether a case of a split has left, gone missing or returned since `before` was reported.

        A first correction counts too, which is all that a cohort without sealed contents shows.
        """
        return bool(before.members) and self._intact_cases(split) != before._intact_cases(split)

    def _intact_cases(self, split: Split) -> set[str]:
        present = {member.case for member in self.members if member.split == split and not member.has_left}
        return present.difference(self.altered)

    def notes(self) -> Iterator[Finding]:
        """Yield what has happened to the data since the cohort was fixed, without names."""
        counts = {
            "new cases wait for the next job": self.changes.waiting,
            "patients have opted out and are no longer used": self.patients_who_left(),
            "cases of the cohort are missing or unusable": self.changes.missing,
            "cases have other scans than at the job's start": self.changes.changed_scans,
            "cases have other labels than at the job's start": self.changes.changed_labels,
        }
        yield from (_change(f"{count} {text}") for text, count in counts.items() if count)
        if count := self.changes.unknown_opt_outs:
            yield _change(f"{count} lines of the opt-outs do not name exactly one patient", "correct them")
        if count := self.changes.other_split:
            yield _change(
                f"{count} cases that the dataset's split holds out stay in another split, and may be trained on",
                "start a new job with a new model to get scores for the declared split",
            )


_COHORT = TypeAdapter(Cohort)


class CohortRecord(Frozen):
    """What a gateway stores beside a job's cohort: the job, its dataset, and when the cohort was fixed.

    Attributes:
        continues: the uids of the earlier jobs that trained the model from which this job started, directly or through
            other jobs.
        model: the SHA-256 of the job's final model. It is None until the hub names that model, and if it is the
            unchanged initial model.
    """

    job: JobIdentity
    dataset: str
    fixed_at: AwareDatetime
    continues: tuple[str, ...] = ()
    model: str | None = None


class PatientUse(Frozen):
    """A patient's split and number of cases in one job's cohort, and whether they have opted out since."""

    record: CohortRecord
    split: FixedSplit
    cases: int
    has_left: bool


def _change(statement: str, remedy: str = "") -> Finding:
    return Finding(code=Code.DATA_CHANGED, message=statement, remedy=remedy)
