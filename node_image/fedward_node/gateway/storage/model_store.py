"""Store the final models that a site keeps. They share a volume with the ledger, and must never fill it."""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
from collections.abc import Collection
from datetime import datetime, timedelta
from pathlib import Path

from fedward_protocol.files import digest_file, sync_directory, write_file
from fedward_protocol.kept_models import MODEL, PLAN, RECEIPT, KeptFile, Receipt, list_models
from fedward_protocol.reasons import Reason, RefusedError

RESERVE_NBYTES = 2 << 30
"""The bytes kept free for the ledger and the audit log. A volume below 8 GiB keeps a quarter free instead."""
ABANDONED_AFTER = timedelta(hours=1)


class ModelStore:
    """The final models that this site has received from completed jobs, in a folder for each job.

    Each folder has a receipt: a record of the job and its files. A file is valid once the receipt lists it.
    """

    def __init__(self, root: Path) -> None:
        self._root = root

    def find(self, plan_digest: str) -> Receipt | None:
        """Return the record of the model and files stored for a job; None if that record is missing or damaged."""
        try:
            return Receipt.model_validate_json((self._root / plan_digest / RECEIPT).read_bytes())
        except (FileNotFoundError, ValueError):
            return None

    def create(self, receipt: Receipt, plan: bytes) -> None:
        """Create a job's folder with its plan and its `receipt`, the record that lists the job's stored files."""
        self.check_reserve(len(plan))
        write_file(self._folder(receipt) / PLAN, plan)
        self.update(receipt)
        sync_directory(self._root)
        sync_directory(self._root.parent)

    def update(self, receipt: Receipt) -> None:
        receipt.write(self._folder(receipt))

    def draft(self, receipt: Receipt, name: str) -> Path:
        """Return the temporary path to which the job's file `name` is written until it is complete and verified."""
        return self._folder(receipt) / f"{name}.part"

    def verify(self, receipt: Receipt, name: str, expected: KeptFile) -> None:
        """Sync the temporary copy of the job's file `name` to disk, and check its size and SHA-256 against `expected`.

        Raises:
            RefusedError: WRONG_DIGEST.
        """
        draft = self.draft(receipt, name)
        with draft.open("ab") as file:
            os.fsync(file.fileno())
        found = digest_file(draft)
        if (found.digest.hex(), found.nbytes) != (expected.sha256, expected.nbytes):
            raise RefusedError(Reason.WRONG_DIGEST, f"{name} is not the announced file")

    def commit(self, receipt: Receipt, name: str, file: KeptFile) -> None:
        """Move the verified temporary copy of the file `name` into place, and add it to the job's list of files."""
        self.draft(receipt, name).replace(self._folder(receipt) / name)
        self.update(receipt.with_file(name, file))

    def path_of(self, receipt: Receipt, name: str) -> Path:
        return self._folder(receipt) / name

    def rewrite(self, receipt: Receipt, name: str, content: bytes) -> None:
        """Replace one of a job's stored files, or delete it if `content` is empty, and update the list of its files."""
        receipt = self.find(receipt.plan_digest) or receipt
        path = self.path_of(receipt, name)
        # The receipt first, so that an interrupted call leaves the old file, which the next erasure finds again.
        if content:
            file = KeptFile(sha256=hashlib.sha256(content).hexdigest(), nbytes=len(content), round=receipt.model.round)
            self.update(receipt.with_file(name, file))
            write_file(path, content)
        else:
            others = {other: file for other, file in receipt.files.items() if other != name}
            self.update(receipt.model_copy(update={"files": others}))
            path.unlink(missing_ok=True)

    def surplus(self, newest: Receipt, keep: int | None) -> list[Receipt]:
        """Return the records of the older jobs to delete, so that `keep` jobs remain, including `newest`.

        Each namespace at the hub is counted separately, so that one team's jobs never displace another's models. So
        are jobs with and without a weights file, so that a failed delivery never displaces a model. If `keep` is
        None, no job is deleted, because its local layers exist nowhere else.
        """
        if keep is None:
            return []
        others = [each for each in list_models(self._root).models if each.plan_digest != newest.plan_digest]
        of_team = [each for each in others if each.job.namespace == newest.job.namespace]
        alike = [each for each in of_team if (MODEL in each.files) == (MODEL in newest.files)]
        return alike[keep - 1 :]

    def remove(self, receipt: Receipt) -> None:
        folder = self._folder(receipt)
        # The receipt goes last, so that an interrupted removal is repeated.
        for path in folder.glob("*.safetensors"):
            path.unlink(missing_ok=True)
        shutil.rmtree(folder, ignore_errors=True)

    def check_room(self, nbytes: int, displaced: Collection[Receipt] = ()) -> None:
        """Check that the stored models and `nbytes` more take at most half of the volume.

        The jobs in `displaced` are about to be deleted, so their files do not count.

        Raises:
            RefusedError: STORAGE_FULL.
        """
        leaving = {self._folder(each) for each in displaced}
        needed = nbytes
        for path in self._root.glob("*/*"):
            with contextlib.suppress(FileNotFoundError):  # another job has renamed its draft
                needed += 0 if path.parent in leaving else path.stat().st_size
        allowed = shutil.disk_usage(self._root.parent).total // 2
        if needed > allowed:
            detail = f"models would take {needed} bytes and may take {allowed}, half of the gateway's state volume"
            remedy = "enlarge it, or let keepModels in the policy delete older models"
            raise RefusedError(Reason.STORAGE_FULL, f"{detail}; {remedy}")
        self.check_reserve(nbytes)

    def check_reserve(self, nbytes: int) -> None:
        """Check that writing `nbytes` leaves enough free space for the ledger and the audit log.

        Call this for each chunk, because other jobs write to the volume too.

        Raises:
            RefusedError: STORAGE_FULL.
        """
        usage = shutil.disk_usage(self._root.parent)
        reserve = min(RESERVE_NBYTES, usage.total // 4)
        if usage.free - nbytes < reserve:
            detail = f"{usage.free} bytes are free, and {reserve} are reserved for ledger and audit log"
            raise RefusedError(Reason.STORAGE_FULL, f"{detail}; enlarge the gateway's state volume")

    def sweep(self, now: datetime) -> None:
        """Delete the temporary files of transfers that have made no progress for an hour, as after a crash."""
        for path in self._root.glob("*/*.part"):
            if path.stat().st_mtime < (now - ABANDONED_AFTER).timestamp():
                path.unlink()

    def _folder(self, receipt: Receipt) -> Path:
        return self._root / receipt.plan_digest
