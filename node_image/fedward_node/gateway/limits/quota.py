"""Limit how many updates, validations and crash locations a job can send to the hub."""

from __future__ import annotations

import re
from pathlib import Path

from fedward_protocol.crashes import MOST_REPORTS
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.score_noise import noisy_scores
from fedward_protocol.wire import federation_pb2 as pb

_ENTRY = re.compile(r"\d+ [0-9a-f]{64}")
_FACTOR_AFTER_RESTART = 2
"""The factor on the quota after the first attempt: a hub restored from a backup repeats rounds with other models."""
_SPARE_VERSIONS = 10
"""Extra updates allowed per job: a trainer that has lost its state trains a round again, with another result."""


def most_updates(plan: Plan) -> int:
    """Return the most distinct updates that a gateway sends for a plan, even if rounds are repeated."""
    if shared_noise.settings_of(plan):  # a second version of a round is refused
        return plan.rounds.count
    return _most_versions(plan)


def most_validations(plan: Plan) -> int:
    """Return the most models for which a gateway sends validation scores under a plan, even if rounds are repeated."""
    noise = noisy_scores(plan)
    return noise.validations if noise else _FACTOR_AFTER_RESTART * planned_validations(plan)


def planned_validations(plan: Plan) -> int:
    """Return the number of models that each site validates if the job runs as planned."""
    return plan.validations


class Quota:
    """Counts the updates and validations that a site has sent for each plan. Resending one does not count again.

    Checking round numbers would limit nothing, because the hub chooses them. The counts are never deleted, because the
    hub could resume a job at any time.
    """

    def __init__(self, state: Path) -> None:
        self._folder = state / "quota"

    def take_update(self, token: JobToken, plan: Plan, header: pb.UpdateHeader) -> bool:
        """Count an update against the plan's quota, and return whether it may still be sent to the hub.

        Different updates for the same round and model are limited too, because a hub that repeats a round could make
        the trainer draw new noise again and again.
        """
        trained, version = (f"{header.round} {digest.hex()}" for digest in (header.model_digest, header.digest))
        if not self._take(token, "updates", trained, _allowed(token, plan.rounds.count)):
            return False
        return self._take(token, "versions", version, _most_versions(plan))

    def take_validation(self, token: JobToken, plan: Plan, model_digest: bytes) -> bool:
        """Count a model's validation against the plan's quota, and return whether its scores may be sent to the hub."""
        return self._take(token, "validations", f"0 {model_digest.hex()}", _allowed(token, planned_validations(plan)))

    def take_crash_place(self, token: JobToken) -> bool:
        """Count one report of the file and line of a crash, and return whether the job may still send it to the hub.

        Repeating the same location counts too, because a program could encode data in the repetitions.
        """
        path = self._folder / f"{token.plan_digest}.crashes"
        sent = path.read_text() if path.exists() else ""
        if len(sent) >= MOST_REPORTS:
            return False
        write_file(path, sent + "x")
        return True

    def states_no_findings(self, token: JobToken, *, is_claimed: bool) -> bool:
        """Return whether a job reports that the site has no findings. Its first update fixes the answer.

        An answer that changed later would describe the patient who has just left, or whose mask was corrected.
        """
        path = self._folder / f"{token.plan_digest}.no-findings"
        has_begun = (self._folder / f"{token.plan_digest}.updates").exists()
        if is_claimed and not has_begun and not path.exists():
            write_file(path, "")
        return path.exists()

    def _take(self, token: JobToken, kind: str, entry: str, most: int) -> bool:
        path = self._folder / f"{token.plan_digest}.{kind}"
        lines = path.read_text().splitlines() if path.exists() else []
        if entry in lines:
            return True
        if sum(1 for line in lines if _ENTRY.fullmatch(line)) >= most:
            return False
        self._folder.mkdir(exist_ok=True)
        # Not synced, which would slow each round: a power cut forgets a few entries, and the audit log has them.
        with path.open("a") as file:
            file.write(f"\n{entry}")  # on a line of its own, also after one that a full disk has cut short
        return True


def _most_versions(plan: Plan) -> int:
    return _FACTOR_AFTER_RESTART * plan.rounds.count + _SPARE_VERSIONS


def _allowed(token: JobToken, planned: int) -> int:
    return planned if token.attempt == 1 else _FACTOR_AFTER_RESTART * planned
