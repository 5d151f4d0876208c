"""Find the sites of a local job: in `--site` options, or in one folder that holds a dataset for each."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from fedward_cli.errors import InputError

SITES_RULE = "each sub-folder needs its own dataset.json or labels.csv, and no split name other than `test`"
"""The rule of `sites_in`, as error messages state it."""
OPTIONAL_TEST = ".optional"
"""Marks a folder `test` that `data split` wrote without `--test`, so a job that cannot use it leaves it out."""


@dataclass(frozen=True, slots=True)
class SiteFolders:
    """The absolute data folders of a job, by the name of their site.

    Attributes:
        training: The sites that train.
        external: The sites that only score the final model.
    """

    training: dict[str, Path] = field(default_factory=dict)
    external: dict[str, Path] = field(default_factory=dict)

    def without_optional_test(self) -> SiteFolders:
        """Return the sites without an external one that is marked with `OPTIONAL_TEST`."""
        external = {name: path for name, path in self.external.items() if not (path / OPTIONAL_TEST).exists()}
        return SiteFolders(self.training, external)

    def joined(self, other: SiteFolders, origin: str) -> SiteFolders:
        """Return the sites of both.

        Raises:
            InputError: Both have a training site, or an external site, of one name. The message starts with `origin`.
        """
        if twice := (self.training.keys() & other.training.keys()) | (self.external.keys() & other.external.keys()):
            raise InputError(f"{origin}: two sites are named {min(twice)}")
        return SiteFolders(self.training | other.training, self.external | other.external)


def sites_in(folder: Path) -> SiteFolders | None:
    """Return the sites in a folder such as `data split` writes, or None if it is not a folder of sites.

    Every sub-folder must show that it is a dataset, by its own dataset.json or labels.csv. Without that, the
    sub-folders could be the patients or the classes of one dataset. So could sub-folders such as `train` and `val` be
    its splits. Only `test` may have such a name, and it becomes an external site.

    Raises:
        InputError: The folder cannot be listed, or its sub-folders give no distinct names for the sites.
    """
    if not folder.is_dir():
        return None
    from fedward_imaging.datasets.views import is_described, training_sets

    try:
        parts = [] if is_described(folder) else _sub_folders(folder)
        training = training_sets(parts)
    except OSError as error:
        raise InputError(f"{error.filename}: cannot be read ({error.strerror})") from error
    if not training:
        return None
    names = [as_name(part.name) for part in parts]
    found = SiteFolders()
    for name, part in zip(names, parts, strict=True):
        if not name or names.count(name) > 1:
            raise InputError(f"{part}: gives its site no name of its own; rename it with letters, digits and hyphens")
        sites = found.training if part in training else found.external
        sites[name] = part.resolve()
    return found


def _sub_folders(folder: Path) -> list[Path]:
    found = sorted(filter(Path.is_dir, folder.iterdir()))
    return [path for path in found if not path.name.startswith(".") and path.name != "lost+found"]


def given_sites(sites: Sequence[str] | Mapping[str, str | os.PathLike[str]] | Path) -> SiteFolders:
    """Return the sites of the `--site` options, or those that Python gives by name or as one folder.

    An option is NAME=DIR, or a folder of sites.

    Raises:
        InputError: An option is malformed, names no folder, or repeats a site.
    """
    if isinstance(sites, Path):
        return _required_sites(sites, f"sites={str(sites)!r}", "for one site, write sites={'north': 'data/north'}")
    if isinstance(sites, Mapping):
        return SiteFolders(named_sites(sites, "sites"))
    whole = [option for option in sites if _is_bare_folder(option)]
    found = SiteFolders(parse_sites([option for option in sites if option not in whole]))
    for option in whole:
        origin = f"--site {option}"
        remedy = "one site must look like --site north=data/north"
        found = found.joined(_required_sites(Path(option), origin, remedy), origin)
    return found


def _is_bare_folder(option: str) -> bool:
    name, separator, _ = option.partition("=")
    has_name = bool(separator) and "/" not in name
    return bool(option) and not has_name and Path(option).expanduser().is_dir()


def _required_sites(folder: Path, origin: str, remedy: str) -> SiteFolders:
    found = sites_in(folder.expanduser())
    if found is None:
        raise InputError(f"{origin}: is not a folder of sites ({SITES_RULE}); {remedy}")
    return found


def named_sites(sites: Mapping[str, str | os.PathLike[str]], argument: str) -> dict[str, Path]:
    """Check the folders that the Python argument `argument` gives by name. Sites may also be numbered."""
    return {str(name): site_folder(str(name), path, f"{argument}[{name!r}]") for name, path in sites.items()}


def parse_sites(options: Sequence[str], flag: str = "--site") -> dict[str, Path]:
    """Parse `--site NAME=DIR` options.

    Raises:
        InputError: an option is malformed, repeated, or names no folder.
    """
    folders: dict[str, Path] = {}
    for option in options:
        name, _, text = option.partition("=")
        if not (name and text):
            raise InputError(f"{flag} {option}: must look like {flag} north=data/north")
        if name in folders:
            raise InputError(f"{flag} {option}: another site already has this name")
        folders[name] = site_folder(name, text, f"{flag} {option}")
    return folders


def site_folder(name: str, path: str | os.PathLike[str], origin: str) -> Path:
    """Check a site's name and folder, and return the folder's absolute path.

    Raises:
        InputError: The name or the folder is invalid. The message starts with `origin`.
    """
    if not re.fullmatch("[a-z0-9]([-a-z0-9]*[a-z0-9])?", name):
        raise InputError(f"{origin}: use lower-case letters, digits and hyphens in the name")
    if not os.fspath(path):
        raise InputError(f"{origin}: the folder is missing after the = sign")
    folder = Path(path).expanduser()
    if not folder.is_dir():
        raise InputError(f"{origin}: there is no folder {folder}")
    return folder.resolve()


def as_name(text: str) -> str:
    """Reduce a text to the characters that the name of a job or a site may have."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")[:50]
