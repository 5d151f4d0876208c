"""Get a global model: by patching an earlier one where that is possible, otherwise as a whole."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

from fedward_protocol.encodings.patches import apply_patches
from fedward_protocol.plan import Encoding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

Fetch = Callable[[pb.ModelRef, Path], Awaitable[None]]
"""Completes a file and verifies its digest, also if it exists already."""

_log = logging.getLogger(__name__)


async def download(model: pb.ModelRef, path: Path, encoding: Encoding, fetch: Fetch) -> None:
    """Make `path` the model, and delete all other files of its folder, where files are named by their digests.

    Raises:
        RefusedError: as `fetch`.
    """
    if patches := _missing_patches(model, path):
        _delete_all_but(path.parent, [patches[0].base, *(patch.digest for patch in patches)])
        try:
            await _patch(model, patches, path, encoding, fetch)
        except (RefusedError, OSError) as error:
            _log.warning("fetching the whole model, because patching failed: %s", error)
    _delete_all_but(path.parent, [model.digest])
    await fetch(model, path)


def _missing_patches(model: pb.ModelRef, path: Path) -> Sequence[pb.Patch]:
    """Return the patches from the newest model that is here; none if there is no such model."""
    if not path.exists():
        for first in reversed(range(len(model.patches))):
            if path.with_stem(model.patches[first].base.hex()).exists():
                return model.patches[first:]
    return ()


async def _patch(model: pb.ModelRef, patches: Sequence[pb.Patch], path: Path, encoding: Encoding, fetch: Fetch) -> None:
    files = [path.with_name(f"{patch.digest.hex()}.patch") for patch in patches]
    for patch, file in zip(patches, files, strict=True):
        await fetch(pb.ModelRef(round=model.round, digest=patch.digest, nbytes=patch.nbytes), file)

    def apply() -> None:
        base = path.with_stem(patches[0].base.hex())
        if apply_patches(base, files, path, encoding).digest != model.digest:
            path.unlink()
            raise RefusedError(Reason.WRONG_DIGEST, "the earlier model may be damaged")

    applying = asyncio.ensure_future(asyncio.to_thread(apply))
    try:
        await asyncio.shield(applying)
    finally:
        # A thread cannot be cancelled, and the next download must not meet it in this folder.
        await asyncio.wait({applying})


def _delete_all_but(folder: Path, digests: Iterable[bytes]) -> None:
    kept = tuple(digest.hex() for digest in digests)
    for path in folder.iterdir():
        if not path.name.startswith(kept):
            path.unlink()
