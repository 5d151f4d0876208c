"""Store deltas: the changes of the global model in each round, which sites download instead of a whole model.

The names in the code call a delta a patch.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from fedward_protocol.encodings.patches import MOST_CHANGED, apply_patches, changed_share, write_patch
from fedward_protocol.files import FileDigest, digest_file, refusing_when_full, sync_directory
from fedward_protocol.plan import Encoding
from fedward_protocol.plan.transport import is_rounded
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import TensorFile, check_finite
from fedward_protocol.wire import federation_pb2 as pb

MOST_PATCHES = 64
"""The most rounds that a site can be behind and still catch up by deltas. Each adds 75 bytes to an instruction."""

_NAME = re.compile(r"(\d+)" + 3 * r"\.([0-9a-f]{64})")


@dataclass(frozen=True, slots=True)
class _Patch:
    """A delta: a file that turns the model with the digest `base` into the model with the digest `result`."""

    path: Path
    base: bytes
    result: bytes
    file: FileDigest


class Patches:
    """The deltas between successive global models, stored as files under `root`.

    A file is named ROUND.BASE.RESULT.DIGEST, after its round and the digests of the earlier model, the later model and
    the file itself. Deltas are not recorded in the job's journal of events: if one is lost or damaged, sites fetch the
    whole model.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        # Replaced and never changed, because threads write it while the event loop reads it.
        self._by_round: dict[int, _Patch] = {}
        for path in root.glob("*"):
            named = _NAME.fullmatch(path.name)
            if named and (file := digest_file(path)).digest.hex() == named[4]:
                self._by_round[int(named[1])] = _Patch(path, bytes.fromhex(named[2]), bytes.fromhex(named[3]), file)

    def add(
        self, round_number: int, before: Path, base: bytes, after: Path, made: FileDigest, encoding: Encoding
    ) -> FileDigest:
        """Write the delta from the previous model to a round's new one, and return the new model's digest.

        With a lossless encoding, the delta is skipped if too much has changed or the disk is full.

        Args:
            round_number: the round of the new model.
            before: the previous model.
            base: the digest of `before`.
            after: the aggregated model. With a lossy encoding, it is replaced by `before` plus the delta, which is what
                the sites will have.
            made: the digest of `after`.
            encoding: the job's transport encoding.

        Raises:
            RefusedError: STORAGE_FULL or NOT_FINITE, only with a lossy encoding.
        """
        draft = self._root / "draft"
        if is_rounded(encoding):
            file = write_patch(draft, TensorFile(before), TensorFile(after), encoding)
            after.unlink()  # makes room; after a crash the round is aggregated again
            made = apply_patches(before, [draft], after, encoding)
            check_finite(TensorFile(after))
            self._publish(draft, round_number, base, made.digest, file)
        elif changed_share(TensorFile(before), TensorFile(after)) <= MOST_CHANGED:
            with suppress(RefusedError):  # a full disk must not stop a job that can do without
                file = write_patch(draft, TensorFile(before), TensorFile(after), encoding)
                self._publish(draft, round_number, base, made.digest, file)
        return made

    def _publish(self, draft: Path, round_number: int, base: bytes, result: bytes, file: FileDigest) -> None:
        path = self._root / f"{round_number:05d}.{base.hex()}.{result.hex()}.{file.digest.hex()}"
        with refusing_when_full():
            draft.replace(path)
            sync_directory(self._root)
        self._by_round = self._by_round | {round_number: _Patch(path, base, result, file)}

    def offer(self, instruction: pb.HubMessage) -> pb.HubMessage:
        """List in a train or evaluate instruction the deltas that lead from earlier models to the instruction's model.

        The instruction is changed in place and returned. Other kinds of instruction are returned unchanged.
        """
        kind = instruction.WhichOneof("body")
        if kind in ("train", "evaluate"):
            model = getattr(instruction, kind).model
            for _, patch in sorted(self._leading_to(model).items()):
                model.patches.add(base=patch.base, digest=patch.file.digest, nbytes=patch.file.nbytes)
        return instruction

    def find(self, digest: bytes) -> tuple[Path, int] | None:
        """Return the path and the length in bytes of the delta with this digest; None if there is no such delta."""
        found = (patch for patch in self._by_round.values() if patch.file.digest == digest)
        return next(((patch.path, patch.file.nbytes) for patch in found), None)

    def keep(self, latest: pb.ModelRef) -> None:
        """Delete all deltas except the recent ones with which a site can reach the model `latest`."""
        self._by_round = self._leading_to(latest)
        for path in set(self._root.glob("*")) - {patch.path for patch in self._by_round.values()}:
            path.unlink(missing_ok=True)

    def _leading_to(self, model: pb.ModelRef) -> dict[int, _Patch]:
        """Return the chain of most recent deltas that ends at `model`, by round.

        The chain is cut off before its total size reaches that of the model.
        """
        chain = {}
        digest = model.digest
        room = model.nbytes
        for number in range(model.round, model.round - MOST_PATCHES, -1):
            patch = self._by_round.get(number)
            if patch is None or patch.result != digest or patch.file.nbytes >= room:
                break
            chain[number] = patch
            digest = patch.base
            room -= patch.file.nbytes
        return chain
