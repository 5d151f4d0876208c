"""The models that a job keeps on disk."""

from __future__ import annotations

import argparse
import shutil
import sys
from collections.abc import Collection, Sequence
from pathlib import Path

from fedward_protocol.files import FileDigest, digest_file, refusing_when_full, replacing
from fedward_protocol.plan import Plan
from fedward_protocol.probes import write_termination_message
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout
from fedward_server.events import Model
from fedward_server.migrations import rename_moments
from fedward_server.patches import Patches


class Models:
    """The global models under `root`, named by round, each with the server optimiser's moments beside it."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.patches = Patches(root.with_name(f"{root.name}-patches"))
        root.mkdir(parents=True, exist_ok=True)
        rename_moments(root)

    def path(self, round_number: int) -> Path:
        """Return the file of the model into which `round_number` rounds are aggregated."""
        return self._root / f"{round_number:05d}.safetensors"

    def moment_paths(self, round_number: int, count: int) -> list[Path]:
        """Return the paths of the server optimiser's moments after that round."""
        return [self._root / f"{round_number:05d}.moment{number}.safetensors" for number in range(1, count + 1)]

    def adopt(self, initial: Path) -> Model:
        """Copy the initial model as that of round 0.

        Raises:
            RefusedError: MALFORMED, it is not a model of fp32 tensors; STORAGE_FULL.
            OSError: it cannot be read.
        """
        layout = Layout.read(initial)
        odd = [spec.name for spec in layout.specs if spec.dtype != "F32"]
        if odd or not layout.specs:
            raise RefusedError(Reason.MALFORMED, f"the initial model holds tensors that are not F32: {odd[:3]}")
        path = self.path(0)
        _copy(initial, path)
        digest = digest_file(path)
        return Model(round=0, digest=digest.digest, nbytes=digest.nbytes)

    def carry_over(self, round_number: int, moment_count: int) -> FileDigest:
        """Copy the previous round's model and moments as those of this round, and return the model's digest.

        Raises:
            RefusedError: STORAGE_FULL.
        """
        before = self.moment_paths(round_number - 1, moment_count)
        for source, path in zip(before, self.moment_paths(round_number, moment_count), strict=True):
            _copy(source, path)
        _copy(self.path(round_number - 1), self.path(round_number))
        return digest_file(self.path(round_number))

    def keep(self, kept: Collection[Model], latest: int) -> None:
        """Delete all models but `kept`, and all optimiser moments but those of round `latest` and the one before."""
        names = {self.path(model.round).name for model in kept}
        moments = (f"{latest:05d}.moment", f"{latest - 1:05d}.moment")
        for path in self._root.iterdir():
            if path.name not in names and not path.name.startswith(moments):
                path.unlink(missing_ok=True)


def _copy(source: Path, path: Path) -> None:
    with refusing_when_full(), source.open("rb") as original, replacing(path) as file:
        shutil.copyfileobj(original, file)


REFUSED = 4
"""The exit code if the initial weights are not found, in which case a restart would not help."""


def copy_weights(plan: Plan, source: Path, out: Path) -> None:
    """Copy the file whose SHA-256 is `plan.model.initial`.

    Args:
        plan: the job.
        source: the file, or a folder that holds it among other models.
        out: the file to write.

    Raises:
        RefusedError: WRONG_DIGEST, no file has this SHA-256.
    """
    files = sorted(source.glob("*.safetensors")) if source.is_dir() else [source] if source.is_file() else []
    for file in files:
        if digest_file(file).digest.hex() == plan.model.initial:
            shutil.copyfile(file, out)
            return
    found = f"{len(files)} files there have another" if files else "there is no such file"
    detail = f"spec.model.initial names weights with SHA-256 {plan.model.initial}, and {found}"
    raise RefusedError(Reason.WRONG_DIGEST, detail)


def main(arguments: Sequence[str] | None = None) -> int:
    """Copy the job's initial weights from the path `--source` to the path `--out`, and return the exit code."""
    parser = argparse.ArgumentParser(prog="fedward_server.models", description=__doc__)
    for name in ("plan", "source", "out"):
        parser.add_argument(f"--{name}", type=Path, required=True)
    chosen = parser.parse_args(arguments)
    try:
        copy_weights(Plan.parse(chosen.plan.read_bytes()), chosen.source, chosen.out)
    except RefusedError as refused:
        print(refused, file=sys.stderr)  # noqa: T201
        write_termination_message(f"{refused.reason}: {refused.detail}")
        return REFUSED
    return 0


if __name__ == "__main__":
    sys.exit(main())
