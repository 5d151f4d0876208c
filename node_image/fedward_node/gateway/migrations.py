"""Take over the plans and filtered updates that a gateway of the first release stored.

Each step can be repeated after a crash. The ledger's migration is in `budgets.ledger_schema`.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path

from fedward_protocol.files import write_file
from fedward_protocol.plan import Encoding, Filter
from fedward_protocol.wire import federation_pb2 as pb


def adopt_expiries(plans: Path) -> None:
    """Convert the `.expires` files that the first release stored beside each plan in the folder `plans`.

    The time in such a file becomes the modification time of the plan's file, and the `.expires` file is deleted.
    """
    for record in plans.glob("*.expires"):
        expires = datetime.fromisoformat(record.read_text()).timestamp()
        with suppress(FileNotFoundError):
            os.utime(record.with_suffix(".json"), (expires, expires))
        record.unlink()


def adopt_release(description: Path, header: pb.UpdateHeader, filters: Sequence[Filter], encoding: Encoding) -> None:
    """Rename the files of a filtered update that a gateway of the first release stored, so that it is found again.

    Filtering it again would draw new noise, and spend the privacy budget a second time.

    Args:
        description: where the update's description belongs now.
        header: the header of the trainer's update.
        filters: the job's and the site's filters.
        encoding: the encoding of the filtered update.
    """
    settings = [rule.model_dump(mode="json") for rule in filters]
    facts = [header.job.uid, header.job.attempt, header.round, header.digest.hex(), settings, encoding]
    key = hashlib.sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()
    old = description.with_name(f"{header.job.attempt}-{header.round}-{key[:32]}.json")
    if not old.exists():
        return
    release = json.loads(old.read_bytes())
    del release["path"]
    if cost := release["cost"]:
        release["cost"] = {"pure": cost["pure"] + cost["answers"], "gaussian": cost["gaussian"]}
    for before, after in ((".safetensors", f".{release['digest']}.safetensors"), (".receipt", ".receipt")):
        with suppress(FileNotFoundError):
            old.with_suffix(before).replace(description.with_suffix(after))
    write_file(description, json.dumps(release))
    old.unlink()
