"""Write and read the folder into which `fedward models get` copies a model that a hospital has received.

The folder holds weights and plain data, and no file that can be run. Its receipt names the job and lists the files with
their digests.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import IO, Protocol

from pydantic import ValidationError

from fedward_cli.errors import InputError
from fedward_cli.folders.stripping import strip_weights
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.files import digest_file, replacing
from fedward_protocol.kept_models import CASES, FILES, LABELS, LOCAL, MODEL, PLAN, RECEIPT, KeptFile, Receipt
from fedward_protocol.normalisation import local_tensors
from fedward_protocol.plan import Plan, explain_unreadable
from fedward_protocol.spreadsheets import requote
from fedward_protocol.stripped_copies import original_digest
from fedward_protocol.tensors import Layout, read_tensors, write_tensors

SITE_MODEL = "site-model.safetensors"
"""The final model with this site's values of `model.local`."""

_AGAIN = "run `fedward models get` again"


class KeptFiles(Protocol):
    """The store of the models that a site has received, in a gateway's pod or in a local folder."""

    def copy(self, receipt: Receipt, name: str, out: IO[bytes]) -> None:
        """Write the file `name` of the stored model that `receipt` describes to `out`."""


def write_folder(store: KeptFiles, receipt: Receipt, out: Path, weights: Path | None = None) -> Receipt:
    """Copy a model from the site's store into the folder `out`, verify each file, and return the copy's receipt.

    A receipt names the job and lists the files with their digests. It is written last.

    A linear head is copied without its solver's memory and exact statistics, which show whose scans trained it.

    Args:
        receipt: The receipt of the model to copy.
        out: A new or empty folder, or an earlier copy of this model.
        weights: A file with the final model, to copy in place of the store's weights. For a linear head, this
            may also be the stripped copy that the researcher has.

    Raises:
        InputError: The folder is in use, or a file is missing or damaged.
    """
    _check_weights(receipt, weights)
    if out.exists() and not _is_usable(out, receipt):
        raise InputError(f"--out {out}: contains something else; name a new or empty folder")
    (out / RECEIPT).unlink(missing_ok=True)
    receipt = receipt.with_file(MODEL, receipt.model)
    for name in filter(receipt.files.__contains__, FILES):
        with replacing(out / name, mode=0o600 if name in (CASES, LABELS) else 0o666) as file:
            if name == MODEL and weights is not None:
                with weights.open("rb") as source:
                    shutil.copyfileobj(source, file)
                file.flush()
                if not (_is_exact_head(out) or _matches(Path(file.name), receipt.model)):
                    raise _other_weights(receipt, weights)
                continue
            store.copy(receipt, name, file)
            file.flush()
            if not _matches(Path(file.name), receipt.files[name]):
                remedy = "add --weights with the researcher's copy" if name == MODEL else "use a backup with --from"
                raise InputError(f"{name} is damaged in the site's store: it has another SHA-256; {remedy}")
    if CASES in receipt.files:
        _quote_formulas(out / CASES)
        receipt = with_written(receipt, out / CASES)
    if LOCAL in receipt.files:
        _merge_local(out)
        receipt = with_written(receipt, out / SITE_MODEL)
    if _is_exact_head(out):
        for name in filter(receipt.files.__contains__, (MODEL, SITE_MODEL)):
            strip_weights(out / name, out / name)
            receipt = with_written(receipt, out / name)
    receipt.write(out)
    return receipt


def read_folder(folder: Path) -> tuple[Plan, Path, dict[str, float]]:
    """Verify a site's copy of a model, and return its plan, the path of its weights and its thresholds.

    Raises:
        InputError: The receipt, the plan or the weights are missing or were changed.
    """
    try:
        receipt = Receipt.model_validate_json((folder / RECEIPT).read_bytes())
    except ValidationError as error:
        raise InputError(f"{folder / RECEIPT}: is damaged, or from a newer Fedward; {_AGAIN}, or upgrade") from error
    if receipt.needs_local and LOCAL not in receipt.files:
        raise InputError(f"{folder}: is incomplete: the site has not kept its values of model.local; train again")
    weights = SITE_MODEL if receipt.needs_local else MODEL
    for name in (PLAN, weights):
        if name not in receipt.files or not _matches(folder / name, receipt.files[name]):
            raise InputError(f"{folder / name}: is missing, or not the file that the site received; {_AGAIN}")
    return read_plan(folder), folder / weights, receipt.thresholds | receipt.smallest_sizes


def receipt_of(weights: Path) -> Receipt | None:
    """Return the receipt of the site's copy whose model a weights file is; None if it is in no readable copy."""
    if weights.name not in (MODEL, SITE_MODEL):
        return None
    try:
        return Receipt.model_validate_json(weights.with_name(RECEIPT).read_bytes())
    except (OSError, ValidationError):
        return None


def read_plan(folder: Path) -> Plan:
    try:
        return Plan.parse((folder / PLAN).read_bytes())
    except ValidationError as error:
        raise InputError(f"{folder / PLAN}: {explain_unreadable(error)}") from error


def _is_exact_head(folder: Path) -> bool:
    try:
        return has_exact_head(read_plan(folder))
    except InputError:  # the model of a newer release is copied as it is
        return False


def _check_weights(receipt: Receipt, weights: Path | None) -> None:
    if weights is None and MODEL not in receipt.files:
        cause = receipt.problem or "the transfer has not ended"
        raise InputError(f"the site has not received the weights ({cause}); {_ask(receipt)}, and add --weights FILE")
    if weights is not None and not (_matches(weights, receipt.model) or is_stripped_copy(weights, receipt)):
        raise _other_weights(receipt, weights)


def is_stripped_copy(weights: Path, receipt: Receipt) -> bool:
    """Return whether `weights` is an intact copy of the receipt's model from which `strip_weights` removed statistics.

    Such a copy names the SHA-256 of its original in its header.
    """
    return original_digest(weights) == receipt.model.sha256


def _other_weights(receipt: Receipt, weights: Path) -> InputError:
    return InputError(f"--weights {weights}: is not a file with the SHA-256 {receipt.model.sha256}; {_ask(receipt)}")


def _ask(receipt: Receipt) -> str:
    return f"ask the researcher for {MODEL} from `fedward report {receipt.job.name}`"


def _is_usable(out: Path, receipt: Receipt) -> bool:
    return out.is_dir() and (not any(out.iterdir()) or _matches(out / PLAN, receipt.files[PLAN]))


def _matches(path: Path, expected: KeptFile) -> bool:
    return path.is_file() and digest_file(path).digest.hex() == expected.sha256


def with_written(receipt: Receipt, path: Path) -> Receipt:
    """Return a copy of the receipt that records the current digest and size of the file at `path`."""
    found = digest_file(path)
    file = KeptFile(sha256=found.digest.hex(), nbytes=found.nbytes, round=receipt.model.round)
    return receipt.with_file(path.name, file)


def _merge_local(folder: Path) -> None:
    """Merge the site's own layers into the final model in `folder`, and write `site-model.safetensors`.

    The trainer's file may replace only the tensors that stay at the site.
    """
    shared = read_tensors(folder / MODEL)
    own = read_tensors(folder / LOCAL)
    settings = read_plan(folder).model
    is_complete = own.keys() == local_tensors(Layout.read(folder / MODEL), settings)
    # If the file lacks the layers that FedBN adds to the patterns, its trainer has used their shared values.
    is_of_patterns = own.keys() == set(filter(settings.is_local, shared))
    if not (is_complete or is_of_patterns) or any(own[name].shape != shared[name].shape for name in own):
        raise InputError(f"{folder / LOCAL}: has other tensors than model.local names; report this to the researcher")
    write_tensors(folder / SITE_MODEL, shared | own)


def _quote_formulas(path: Path) -> None:
    """Escape the formulas in a CSV file from the researcher's code, so that a spreadsheet does not run them."""
    text = path.read_text(encoding="utf-8-sig", errors="replace")
    path.write_text(requote(text), encoding="utf-8-sig", newline="")
