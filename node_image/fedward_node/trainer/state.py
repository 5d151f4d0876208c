"""The files from which a trainer resumes after a restart."""

from __future__ import annotations

from pathlib import Path

from fedward_node.trainer.migrations import lacks_group_sizes, may_hold_covariance
from fedward_protocol.files import digest_file, write_file
from fedward_protocol.plan import Plan
from fedward_protocol.wire import federation_pb2 as pb


class State:
    """Stores a trainer's models, evaluations and updates for one plan, in a folder that survives a restart."""

    def __init__(self, root: Path, plan: Plan, min_cases: int = 0) -> None:
        self._plan = plan
        self._min_cases = min_cases
        self._folder = root / plan.digest().hex()[:16]
        for name in ("models", "evaluations", "updates"):
            (self._folder / name).mkdir(parents=True, exist_ok=True)
        self.trained_path = self._folder / "trained.safetensors"

    def model_path(self, digest: bytes) -> Path:
        """Return the file of a model, which exists once it is complete."""
        return self._folder / "models" / f"{digest.hex()}.safetensors"

    def update_path(self, round_number: int) -> Path:
        """Return the file of a round's update."""
        return self._folder / "updates" / f"{round_number}.safetensors"

    def evaluation(self, model_digest: bytes, *, is_sample: bool = False) -> pb.Evaluation | None:
        """Return a model's evaluation on all validation patients or on the sample of them, if there is one."""
        record = self._evaluation_path(model_digest, is_sample)
        if not record.exists():
            return None
        stored = pb.Evaluation.FromString(record.read_bytes())
        return None if self._is_refused(stored.summaries) else stored

    def _is_refused(self, summaries: pb.Summaries) -> bool:
        return self._min_cases > 1 and lacks_group_sizes(summaries)

    def store_evaluation(self, evaluation: pb.Evaluation) -> None:
        """Store an evaluation by its model's digest."""
        record = self._evaluation_path(evaluation.model_digest, evaluation.sample)
        write_file(record, evaluation.SerializeToString())

    def _evaluation_path(self, model_digest: bytes, is_sample: bool) -> Path:
        suffix = ".sample.pb" if is_sample else ".pb"
        return self._folder / "evaluations" / f"{model_digest.hex()}{suffix}"

    def update(self, round_number: int, model_digest: bytes) -> pb.UpdateHeader | None:
        """Return the header of the update that was stored for this round and global model, if it is intact.

        The update's file is checked against its digest, because a power cut may have damaged it. It is not synced to
        disk when it is written, since that would take much of a round.
        """
        record = self.update_path(round_number).with_suffix(".pb")
        header = pb.UpdateHeader.FromString(record.read_bytes()) if record.exists() else None
        if header is None or header.model_digest != model_digest:
            return None
        path = self.update_path(round_number)
        if not path.exists() or digest_file(path).digest != header.digest:
            return None
        if self._is_refused(header.report.summaries):
            return None
        return None if may_hold_covariance(path, self.model_path(model_digest), self._plan) else header

    def store_update(self, header: pb.UpdateHeader) -> None:
        """Store the header of an update whose file is complete: the round is not trained again."""
        write_file(self.update_path(header.round).with_suffix(".pb"), header.SerializeToString())
        self.trained_path.unlink(missing_ok=True)

    def forget_update(self, round_number: int) -> None:
        """Delete an update, before it is made again."""
        path = self.update_path(round_number)
        for file in (path.with_suffix(".pb"), path, self.trained_path):
            file.unlink(missing_ok=True)

    def tidy(self, round_number: int) -> None:
        """Delete the updates of rounds before `round_number`."""
        for path in (self._folder / "updates").iterdir():
            if int(path.name.partition(".")[0]) < round_number:
                path.unlink()
