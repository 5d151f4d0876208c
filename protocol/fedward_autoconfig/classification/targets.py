"""Choose the classes of each target, and which of two is the positive one."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_names
from fedward_protocol.datasets.classes import MOST_CLASSES, class_name
from fedward_protocol.plan import Target

_NEGATIVE = re.compile(
    r"(no|non|not|none|without|false|n|neg|negative|absent|normal|healthy|control|benign|low|wild ?type|wt)( .*)?"
    r"|nein|non\w+|un\w+ed|.* (negative|absent|free)|.*-"
)
_POSITIVE = re.compile(r"(yes|true|y|pos|positive|present|abnormal|malignant|cancer|tumou?r|high)( .*)?|.*\+")
"""Matches lower-case class names that suggest the positive one of two classes, such as "yes" or "malignant"."""


def choose_classes(draft: Draft, pool: CombinedStatistics) -> None:
    """Complete `data.targets` with the classes of all sites, where the job lists none.

    Raises:
        ConfigurationError: the sites' statistics do not show all classes, or these do not fit each other.
    """
    targets = draft.get("data.targets")
    if not targets:
        raise ConfigurationError("classification needs the column to predict; name it with --target or data.targets")
    reasons = []
    for target in targets:
        if target.get("classes") is None:
            target["classes"] = classes = _ordered(_classes_at_sites(target["name"], pool))
            has_positive = len(classes) == 2 and _names_show_positive(*classes)
            positive = f", of which {classes[1]} is positive" if has_positive else ""
            reasons.append(f"{target['name']}: the classes of all sites{positive}")
    if reasons:
        draft.record("data.targets", targets, "; ".join(reasons))


def is_only_alphabetical(first: str, second: str) -> bool:
    """Return whether two classes are in the order that they get if neither the job nor their names decide it."""
    return not _names_show_positive(first, second) and _ordered([first, second]) == [first, second]


def show_target(target: Target) -> str:
    """Return a target for people: "diagnosis: benign or malignant (positive)"."""
    if not target.classes:
        return target.name
    *others, last = target.classes
    has_positive = len(others) == 1 and not is_only_alphabetical(*target.classes)
    return f"{target.name}: {', '.join(others)} or {last}{' (positive)' if has_positive else ''}"


def _names_show_positive(first: str, second: str) -> bool:
    """Return whether the names of two classes show which is the positive one.

    They do if one is worded more positively ("tumour" and "normal"), or if they differ only in a number ("grade 1" and
    "grade 2").
    """
    scales = {re.sub(r"-?\d+(\.\d+)?", "", class_name(name)) for name in (first, second)}
    return len(scales) == 1 or _positivity(first, second) != _positivity(second, first)


def _classes_at_sites(name: str, pool: CombinedStatistics) -> list[str]:
    """Return the classes of the target `name` at all sites, each in the spelling of the largest site that has it."""
    found: dict[str, str] = {}
    by_site: dict[str, set[str]] = {}
    with_unnamed = []
    for site, statistics in pool.sites.items():
        target = statistics.target(name)
        if target is None:
            shared = show_names(each.name for each in statistics.targets)
            raise ConfigurationError(
                f'the statistics of {site} have no target {name} (they have: {shared}); list it under "targets" in '
                "dataset.json there, or give its classes in data.targets"
            )
        for each in target.classes:
            found.setdefault(class_name(each.name), each.name)
        by_site[site] = {class_name(each.name) for each in target.classes}
        if not statistics.names_all_classes(target):
            with_unnamed.append(site)
    _check_common_spelling(name, by_site, found)
    if len(found) < 2:
        raise ConfigurationError(
            f"{name} needs two classes with several patients each, and the sites have: {show_names(found.values())}; "
            "choose another column, or give its classes in data.targets"
        )
    if len(found) > MOST_CLASSES:
        raise ConfigurationError(f"{name} has {len(found)} classes, but the limit is {MOST_CLASSES}; merge some")
    if with_unnamed:
        # Asking a site whether its rare classes are among the others' would show their names, one job at a time.
        raise ConfigurationError(
            f"{name} may have classes with too few patients at {show_names(sorted(with_unnamed))} for their names to "
            "be shared, and the model would lack them; list all classes to learn in data.targets[].classes, or with "
            f"--target {name}=A,B,C. The shared ones are: {show_names(_ordered(found.values()), MOST_CLASSES)}"
        )
    return list(found.values())


def _check_common_spelling(target: str, by_site: Mapping[str, set[str]], names: Mapping[str, str]) -> None:
    """Refuse sites with several classes each that share none, also not through a third site.

    A site with a single class shows nothing, because it may have only healthy controls.
    """
    several = {site: classes for site, classes in by_site.items() if len(classes) > 1}
    if not several:
        return
    first = next(iter(several))
    linked = set(several[first])
    while joining := [classes for classes in several.values() if classes & linked and not classes <= linked]:
        linked.update(*joining)
    for site, classes in several.items():
        if classes.isdisjoint(linked):
            own, other = (show_names(names[key] for key in sorted(several[each])) for each in (first, site))
            raise ConfigurationError(
                f"{target} has the classes {own} at {first}, and {other} at {site}, which has none in common with it; "
                'if they mean the same, map one site\'s cells with "cellValues" in its dataset.json, or rename its '
                "folders. If all are different classes, list them in data.targets, or with --target NAME=A,B,C,D"
            )


def _ordered(classes: Iterable[str]) -> list[str]:
    """Sort classes by name, and numbers by value. Of two classes, one with a name such as "malignant" comes second."""
    ordered = sorted(classes, key=_natural_order)
    if len(ordered) != 2:
        return ordered
    first, second = ordered
    return [second, first] if _positivity(first, second) > _positivity(second, first) else ordered


def _natural_order(name: str) -> tuple[float, str]:
    key = class_name(name)
    number = float(key) if re.fullmatch(r"-?\d+(\.\d+)?", key) else float("inf")
    return number, re.sub(r"\d+", lambda digits: digits[0].zfill(8), key)


def _positivity(name: str, other: str) -> int:
    """Return a score that is positive for a class name such as "malignant", and negative for one such as "normal".

    `other` is the name of the opposite class, so that "nofracture" is recognised as the negation of "fracture".
    """
    key = class_name(name)
    denied = re.fullmatch(r"no(.+)", key)  # notumor, but not nodule
    is_denial = denied is not None and (denied[1] == class_name(other) or bool(_POSITIVE.fullmatch(denied[1])))
    return bool(_POSITIVE.fullmatch(key)) - 2 * bool(is_denial or _NEGATIVE.fullmatch(key))
