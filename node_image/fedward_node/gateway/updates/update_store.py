"""Store trainers' updates on the gateway's disk, and filter them there. Nothing in this module sends."""

from __future__ import annotations

import asyncio
import hashlib
import tempfile
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from shutil import rmtree

from pydantic import TypeAdapter

from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.updates.filters import Release, filter_update, open_submitted, shared_part
from fedward_node.gateway.updates.keys import derive_key, load_key
from fedward_node.gateway.updates.offers import Offer, Training
from fedward_node.gateway.updates.receiving import IncomingUpdate, Submission, SubmitContext
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.files import digest_file, write_file
from fedward_protocol.tensors import Layout
from fedward_protocol.wire import federation_pb2 as pb

_RELEASE = TypeAdapter(Release)


class UpdateStore:
    """Receives updates into files, and applies the privacy filters to them.

    A filtered update is kept until the aggregator has acknowledged it, so that a repeated submission sends the same
    bytes and is charged once. Its files are `.json` (a description), `.DIGEST.safetensors` (the update) and in the end
    `.receipt`. Syncing the update to disk would take much of a round, so it is made again if a power cut damages it.

    Args:
        state: the gateway's folder.
        metrics: the gateway's metrics.
    """

    def __init__(self, state: Path, metrics: Metrics) -> None:
        self._folder = state / "releases"
        self._folder.mkdir(parents=True, exist_ok=True)
        self._key = load_key(state / "noise.key")
        self._metrics = metrics
        self._filtering = asyncio.Lock()  # filters need a whole core, and scratch space as large as the model

    async def receive(self, header: pb.UpdateHeader, description: Path, context: SubmitContext) -> Path:
        """Delete the files of the job's other rounds, write the trainer's update to a new file, and return it."""
        folder = description.parent
        folder.mkdir(exist_ok=True)
        for old in folder.iterdir():
            if not old.name.startswith(f"{header.job.attempt}-{header.round}-"):
                old.unlink()
        with tempfile.NamedTemporaryFile(dir=folder, prefix=description.stem, suffix=".raw", delete=False) as file:
            try:
                # In one piece: the noise is derived from the digest, so the file must have exactly that digest.
                async for _, data in IncomingUpdate(header).receive(context):
                    file.write(data)
            except BaseException:
                Path(file.name).unlink()  # noqa: ASYNC240 - takes no time
                raise
        return Path(file.name)

    async def filter(self, submission: Submission, raw: Path, layout: Layout, description: Path) -> Release:
        """Filter the update in the file `raw`, store the result, and delete `raw`."""
        key = self.release_key(submission)

        def run() -> Release:
            draft = raw.with_suffix(".draft")
            try:
                if found := find_stored(description):  # made for an earlier call of the same trainer
                    return found
                release = filter_update(
                    raw, layout, submission.filters, submission.encoding, draft, key, submission.plan.model
                )
                draft.replace(update_file(description, release))
                write_file(description, _RELEASE.dump_json(release))
                self._metrics.filter_seconds.observe(release.seconds)
                return release
            finally:
                raw.unlink()
                draft.unlink(missing_ok=True)

        async with self._filtering:
            return await asyncio.to_thread(run)

    async def measure(
        self, submission: Submission, raw: Path, layout: Layout, training: Training
    ) -> tuple[Release, Offer]:
        """Filter and measure the update in the file `raw`. Its deleted files last while they are mapped."""
        header = submission.header
        settings = submission.plan.model
        filtered = raw.with_suffix(".draft")

        def run() -> tuple[Release, Offer]:
            started = time.monotonic()
            try:
                if submission.filters:
                    key = self.release_key(submission)
                    release = filter_update(raw, layout, submission.filters, "fp32", filtered, key, settings)
                    update = open_update(filtered, layout, "fp32")
                else:
                    release = Release(header.digest.hex(), header.nbytes, nbytes_in=layout.encoded("fp32").nbytes)
                    update = shared_part(open_submitted(raw, layout, "fp32"), layout, settings)
                digest = bytes.fromhex(release.digest)
                offer = Offer.measure(submission.plan, header, layout, update, digest, training)
                release = replace(release, seconds=time.monotonic() - started)
                self._metrics.filter_seconds.observe(release.seconds)
                return release, offer
            finally:
                raw.unlink(missing_ok=True)
                filtered.unlink(missing_ok=True)

        async with self._filtering:
            return await asyncio.to_thread(run)

    def forget(self, job: str) -> None:
        """Delete a job's filtered updates."""
        rmtree(self._job_folder(job), ignore_errors=True)

    def sweep(self, jobs: Collection[str]) -> None:
        """Delete the stored filtered updates of all jobs except `jobs`.

        Nothing is lost, because filtering an update again gives the same bytes.
        """
        kept = {self._job_folder(job) for job in jobs}
        for folder in self._folder.iterdir():
            if folder not in kept:
                rmtree(folder, ignore_errors=True)

    def _job_folder(self, job: str) -> Path:
        # The uid comes from the hub, so it is not used as a file name.
        return self._folder / hashlib.sha256(job.encode()).hexdigest()[:32]

    def description(self, submission: Submission, name: str) -> Path:
        token = submission.token
        return self._job_folder(token.job.uid) / f"{token.attempt}-{submission.header.round}-{name}.json"

    def release_key(self, submission: Submission) -> bytes:
        """Derive the secret key that seeds the noise which the filters add to an update.

        The key is the same only if the same update is submitted again with the same filters and encoding.
        """
        token = submission.token
        header = submission.header
        settings = submission.filter_settings
        # A sum that is repeated in a new attempt must not differ by one site's noise.
        attempt = 0 if submission.plan.aggregation.is_secure else token.attempt
        return derive_key(
            self._key, token.job.uid, attempt, header.round, header.digest.hex(), settings, submission.encoding
        )


def update_file(description: Path, release: Release) -> Path:
    return description.with_suffix(f".{release.digest}.safetensors")


def _read_release(description: Path) -> Release | None:
    return _RELEASE.validate_json(description.read_bytes()) if description.exists() else None


def find_stored(description: Path) -> Release | None:
    """Read the JSON file `description`, which describes a filtered update from an earlier try to send it.

    Return None if the update must be filtered again, because the description is missing, or because the update's file
    is missing or damaged and the aggregator has not acknowledged it.
    """
    release = _read_release(description)
    if release is None:
        return None
    with suppress(FileNotFoundError):
        if digest_file(update_file(description, release)).digest.hex() == release.digest:
            return release
    if description.with_suffix(".receipt").exists():
        return release  # the file was deleted after the acknowledgement
    return None
