"""The files of a MONAI bundle, named by the keys of a ConfigMap, which cannot hold slashes.

`kubectl create configmap NAME --from-file=configs --from-file=scripts` gives the same keys, except for scripts in
sub-folders, which it leaves out: scripts/networks/unet.py has the key networks.unet.py.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from fedward_protocol.parsing.json_text import JsonError, TooDeepError, parse_json
from fedward_protocol.reasons import Reason, RefusedError

MOST_NBYTES = 1 << 20
"""The most bytes of code that a job can carry, which is the size limit of a ConfigMap."""
BUNDLE_FOLDER = "bundle"
"""Where a trainer writes the job's bundle, in its program's state folder."""


def read_bundle(folder: Path) -> dict[str, str]:
    """Read the configurations and scripts of a bundle in a folder, as it is published.

    Weights, images, documentation and lists of cases are left out.

    Returns:
        The text of each file, by its key in the ConfigMap.

    Raises:
        RefusedError: BUNDLE_INVALID: there is no configuration, or the files are too large.
    """
    files = {}
    for path in sorted((folder / "configs").glob("[!.]*")):  # macOS adds files such as ._train.json
        if path.suffix in (".json", ".yaml", ".yml", ".conf") and not is_case_list(text := path.read_text("utf-8")):
            files[path.name] = text
    if not files:
        raise RefusedError(Reason.BUNDLE_INVALID, f"{folder} is not a MONAI bundle: configs/ has no configuration")
    scripts = folder / "scripts"
    for path in sorted(scripts.rglob("[!.]*.py")):
        files[".".join(path.relative_to(scripts).parts)] = path.read_text("utf-8")
    nbytes = sum(len(text.encode()) for text in files.values())
    if nbytes > MOST_NBYTES:
        largest = max(files, key=lambda name: len(files[name]))
        detail = f"{folder} has {nbytes} bytes of code, the most in {largest}; a job takes {MOST_NBYTES}"
        raise RefusedError(Reason.BUNDLE_INVALID, f"{detail}. Put the code into an image, for spec.image")
    return files


def path_in_bundle(key: str) -> PurePosixPath:
    """Return the path within a MONAI bundle of the file that a ConfigMap stores under `key`.

    Python files go into scripts/, so networks.unet.py gives scripts/networks/unet.py. All others go into configs/.
    """
    if not key.endswith(".py"):
        return PurePosixPath("configs", key)
    return PurePosixPath("scripts", *key.removesuffix(".py").split(".")).with_suffix(".py")


def files_by_path(files: Mapping[str, str]) -> dict[str, str]:
    """Return a bundle's files by their paths instead of their keys in the ConfigMap.

    scripts/ becomes a package, because MONAI cannot import a folder that has no `__init__.py`.
    """
    return {"scripts/__init__.py": ""} | {str(path_in_bundle(key)): text for key, text in files.items()}


def is_case_list(text: str) -> bool:
    """Tell whether a JSON file lists cases, whose names must stay at their site.

    Raises:
        RefusedError: BUNDLE_INVALID if it is nested too deeply to tell.
    """
    try:
        document = parse_json(text, allows_repeats=True)
    except TooDeepError as error:
        raise RefusedError(Reason.BUNDLE_INVALID, f"a JSON file of the bundle {error.cause}", error.remedy) from None
    except JsonError:
        return False
    lists = document.values() if isinstance(document, dict) else [document]
    return "_target_" not in text and any(
        isinstance(each, list) and isinstance((each or [0])[0], dict) for each in lists
    )
