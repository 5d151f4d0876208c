"""Record whether a test has left in a secure sum or in the clear. It never leaves in both, or in two different sums.

The total minus the clear tests, or minus another total, would be a single site's cells. A restored hub asks for the
test again, and a later job can test the same model. So the records are never deleted.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path

from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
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
    """Stores a `Way` for each model and job in a gateway's state."""

    def __init__(self, state: Path) -> None:
        self._folder = state / "tested"

    def of_job(self, token: JobToken, model_digest: bytes) -> Way | None:
        """Return how the job's test has left; None if it has not."""
        path = self._path(token, model_digest)
        return Way.model_validate_json(path.read_bytes()) if path.exists() else None

    def sums_of_model(self, model_digest: bytes) -> Iterator[Way]:
        """Yield the sums that a test of this model has entered, in any job."""
        for path in self._folder.glob(f"{model_digest.hex()}.*.way"):
            way = Way.model_validate_json(path.read_bytes())
            if way.members:
                yield way

    def add(self, token: JobToken, model_digest: bytes, way: Way) -> None:
        """Record durably how the job's test leaves.

        Raises:
            ValueError: it has left in another way.
        """
        earlier = self.of_job(token, model_digest)
        if earlier is None:
            write_file(self._path(token, model_digest), way.model_dump_json(by_alias=True))
        elif earlier != way:
            raise ValueError("the test has left before, in the clear or in another sum")

    def _path(self, token: JobToken, model_digest: bytes) -> Path:
        # By job, not by plan: a run with added rounds can keep its model, and then repeats the sum.
        job = hashlib.sha256(token.job.uid.encode()).hexdigest()[:32]
        return self._folder / f"{model_digest.hex()}.{job}.way"
