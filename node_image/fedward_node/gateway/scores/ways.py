"""Record whether a test has left in a secure sum or in the clear. It never leaves in both, or in two different sums.

The total minus the clear tests, or minus another total, would be a single site's cells. A restored hub asks for the
test again, and a later job can test the same model. So the records are never deleted.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from pathlib import Path

from fedward_protocol.files import write_file
from fedward_protocol.records import Record


class Way(Record):
    """How a job's test has left.

    Attributes:
        job: The job's uid.
        members: Those of the sum that the site has helped to open; none if the test has left in the clear.
        digest: That of the site's `Contribution` to the sum.
    """

    job: str
    members: tuple[str, ...] = ()
    digest: str = ""


class Ways:
    """The ways in which one job's test patients have left, in the gateway's `state`.

    Args:
        job: The job's uid.
        shares_patients: Returns whether the job with another uid has tested any of these patients.
    """

    def __init__(self, state: Path, job: str, shares_patients: Callable[[str], bool]) -> None:
        self._folder = state / "tested"
        self._job = job
        self._shares_patients = shares_patients

    def earlier(self, model_digest: bytes) -> Way | None:
        """Return how a model's test has left in this job or another one, a sum first; None if it has not."""
        paths = sorted(self._folder.glob(f"{model_digest.hex()}.*.way"))
        recorded = [Way.model_validate_json(path.read_bytes()) for path in paths]
        ways = [way for way in recorded if way.job == self._job or self._shares_patients(way.job)]
        return max(ways, key=lambda way: (bool(way.members), way.job == self._job), default=None)

    def check(self, model_digest: bytes, way: Way) -> None:
        """Raise ValueError if the test has left in another way."""
        earlier = self.earlier(model_digest)
        if earlier is not None and (earlier.members, earlier.digest) != (way.members, way.digest):
            raise ValueError("the test has left before, in the clear or in another sum")

    def add(self, model_digest: bytes, way: Way) -> None:
        """Record durably how the test leaves.

        Raises:
            ValueError: it has left in another way.
        """
        self.check(model_digest, way)
        # By job, not by plan: a run with added rounds can keep its model, and then repeats the sum.
        job = hashlib.sha256(self._job.encode()).hexdigest()[:32]
        write_file(self._folder / f"{model_digest.hex()}.{job}.way", way.model_dump_json(by_alias=True))
