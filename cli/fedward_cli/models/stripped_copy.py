"""Write a copy of a model without the statistics of its training patients, for `fedward models strip`.

The original is not changed.
"""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.bundles import WEIGHTS
from fedward_cli.folders.permissions import close_to_others, create_private
from fedward_cli.folders.run import Folder
from fedward_cli.folders.site_copy import read_folder, with_written
from fedward_cli.folders.stripping import strip_weights
from fedward_protocol.kept_models import LOCAL, PLAN, RECEIPT, Receipt
from fedward_protocol.reasons import RefusedError


def write_stripped_copy(source: Path, out: Path) -> list[str]:
    """Copy a model to `out` without its patient statistics, and return descriptions of what was removed.

    `source` is a weights file, a bundle, a run's folder, or the copy of a final model that a site has stored.

    Raises:
        InputError: the source is none of these, or `out` exists or lies in the bundle.
    """
    if out.exists():
        raise InputError(f"--out {out}: exists already; name a new path")
    bundle = source if (source / WEIGHTS).is_file() else Folder(source).bundle
    if source.is_file():
        write = strip_weights
    elif (source / RECEIPT).is_file():
        write = _strip_site_copy
    elif not (bundle / WEIGHTS).is_file():
        raise InputError(
            f"No trained model found in `{source}`. Give a run, a bundle, a site's copy or a .safetensors file."
        )
    elif out.resolve().is_relative_to(bundle.resolve()):
        raise InputError(f"--out {out}: lies in the bundle that is copied; name a path outside it")
    else:
        source, write = bundle, _strip_bundle
    create_private(out.parent)
    # An interrupted command must not leave a copy that still has the original weights.
    with tempfile.TemporaryDirectory(dir=out.parent) as scratch:
        draft = Path(scratch, "copy")
        try:
            removed = write(source, draft)
        except RefusedError as refused:
            raise InputError(f"{source}: the weights cannot be copied ({refused})") from refused
        close_to_others(draft)
        draft.rename(out)
    return removed


def _strip_bundle(source: Path, target: Path) -> list[str]:
    shutil.copytree(source, target)  # its model.pt has only the network's own tensors
    return strip_weights(source / WEIGHTS, target / WEIGHTS)


def _strip_site_copy(source: Path, target: Path) -> list[str]:
    """Copy a site's model with stripped weights, without the files that name cases or show scans.

    Return the descriptions of what was removed from the weights.
    """
    _, weights, _ = read_folder(source)
    receipt = Receipt.model_validate_json((source / RECEIPT).read_bytes())
    kept = {name: file for name, file in receipt.files.items() if name in (PLAN, LOCAL)}
    target.mkdir()
    for name in kept:
        shutil.copyfile(source / name, target / name)
    removed = strip_weights(weights, target / weights.name)
    with_written(receipt.model_copy(update={"files": kept}), target / weights.name).write(target)
    return removed
