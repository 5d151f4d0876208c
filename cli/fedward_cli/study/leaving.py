"""Describe in plain language which data a job sends out of a hospital, how often, and with which protection."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fedward_cli.privacy.account import Account
from fedward_cli.privacy.wording import summed_sites
from fedward_node.gateway.limits.disclosure import PROGRESS_PER_SECOND
from fedward_node.gateway.limits.quota import most_updates, most_validations, planned_validations
from fedward_protocol.classifier import classes_of, has_exact_head
from fedward_protocol.crashes import MOST_REPORTS, most_bits
from fedward_protocol.plan import (
    Exclude,
    Filter,
    GaussianNoise,
    NormClip,
    Percentile,
    Plan,
    SparseVector,
    secure_quorum,
)
from fedward_protocol.prediction_checks import sends_profiles
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.score_noise import noisy_metrics
from fedward_protocol.profiles import FEWEST_PROFILED_PATIENTS
from fedward_protocol.scores.estimates.mistakes import FEWEST_CLASSES

_MISTAKES = "a confusion matrix (how often each class is mistaken for another)"
_UNKNOWN_GROUPS = "no noise; your minimum group size is not known"
_EXPORTS = {"casesPerSecond": "cases per second", "gpuUtilisation": "GPU utilisation"}
_SHARED = {
    "counts": "Number of cases in the dataset",
    "statistics": (
        "Statistics of the dataset: sizes, intensities, missing sequences, names and counts of labels and classes"
    ),
}


@dataclass(frozen=True, slots=True)
class Leaving:
    """One kind of data that a job sends out of the hospital, such as updates or scores.

    Attributes:
        facts: the fields of the audit records in which these data are logged; empty if they are not audited.
        most: how often they are sent in a job without interruptions; None if that is not fixed.
    """

    what: str
    how_often: str
    protection: str
    facts: tuple[str, ...] = ()
    most: int | None = None


def what_leaves(account: Account) -> Iterator[Leaving]:
    """Yield each kind of data that a job sends out of the hospital, the most revealing first.

    A protection that depends on the researcher's own code is marked, because it cannot be verified.
    """
    plan, allowance = account.plan, account.allowance
    counted = "cases or patients, as the custom code counts them" if account.is_foreign else "patients"
    groups = _groups(allowance.min_cases, counted) if account.is_policy_known else _UNKNOWN_GROUPS
    if account.sends_updates:
        rounds = plan.rounds.count
        how_often = _up_to(rounds, most_updates(plan))
        vote = ", with a vote on post-processing" if account.sends_vote else ""
        what = f"Model update (what the model has learnt from your data){vote}"
        if sends_profiles(plan) or has_exact_head(plan):
            what += f"; statistics of your scans, which stay in the model: {_profiles(plan)}"
        yield Leaving(what, how_often, _protection_of_updates(account), ("digest",), rounds)
        error = ", and the mean training loss" if account.sends_training_error else ""
        facts = ("samples", "steps", "loss")
        yield Leaving(f"Number of training cases and steps{error}", "with each update", groups, facts, rounds)
        yield from _before_sums(plan)
    if account.sends_scores:
        yield from _noisy_scores(account) if allowance.noise else _exact_scores(account, groups)
        yield from _changes_of_validation(account)
    yield from _summed_test(account, groups)
    if allowance.has_label_check:
        what = (
            "Agreement between your ground truth and the model: rounded means, and a code for any systematic "
            "labelling error"
        )
        yield Leaving(what, "with the scores", groups, ("label_check",))
    if allowance.has_unsuitable_scans:
        yield _unsuitable_scans(account, groups)
    if account.sends_subgroups:
        yield _subgroups(account, groups)
    if account.share in _SHARED:
        protection = _groups(allowance.min_cases, "patients")
        yield Leaving(_SHARED[account.share], "daily, even when no job runs", protection)
    if not account.is_policy_known:
        what = "If your policy allows them: statistics of the dataset, scores of subgroups, speed, the place of a crash"
        yield Leaving(what, "not known here", "not known here")
    held_out = ", validation" if allowance.has_exact_scores else ""
    counts = ("training_cases", "validation_cases", "skipped_cases", "set_aside_cases")
    yield Leaving(f"Numbers of training{held_out}, unreadable and excluded cases", "at each connection", groups, counts)
    yield from _patient_counts(account, groups)
    yield from _traits(account)
    if allowance.has_crash_place:
        yield Leaving(
            "Where the custom code crashed: the error's type, a file of the job, a line number",
            f"at most {_times(MOST_REPORTS)}",
            f"no free text; it can reveal a fact about one case, or carry {most_bits(plan.model)} bits of the code's "
            "choice",
            ("crash",),
        )
    exported = "".join(f", {_EXPORTS[name]}" for name in sorted(allowance.exports))
    yield Leaving(
        f"Progress, timing, error codes, your privacy filters, the privacy loss (ε) so far{exported}",
        f"up to {PROGRESS_PER_SECOND:g} times a second",
        "no free text, but an error code can reveal a fact about one case",
        ("seconds", "reason"),
    )


def _changes_of_validation(account: Account) -> Iterator[Leaving]:
    if account.allowance.has_updates:
        what = "How often your validation cases have changed during the job, if they have"
        yield Leaving(what, "with the scores", "it names no case and no number of cases", ("validation_revision",))


def _groups(min_cases: int, counted: str) -> str:
    return (
        f"no noise; only for groups of {min_cases} or more {counted}"
        if min_cases > 1
        else "no noise, and no minimum group size"
    )


def _noisy_scores(account: Account) -> Iterator[Leaving]:
    plan, allowance = account.plan, account.allowance
    assert allowance.noise is not None
    protection = "your gateway adds noise"
    if not account.is_foreign:
        protection += " for each patient" if account.protects_held_out else ", but too little"
    for split, leaves in (("validation", allowance.has_updates), ("test", allowance.has_test)):
        if leaves:
            is_test = split == "test"
            times = allowance.noise.releases(is_test=is_test)
            metrics = ", ".join(noisy_metrics(plan, is_test=is_test))
            what = f"Scores on your {split} patients: counts and sums for {metrics}"
            yield Leaving(what, f"at most {_times(times)}", protection, ("noisy",), times)


def _exact_scores(account: Account, groups: str) -> Iterator[Leaving]:
    plan, allowance = account.plan, account.allowance
    parts = _parts_of_scores(account)
    content = "; ".join(parts.values())
    if _has_mistakes(account, is_test=False):
        content += f"; {_MISTAKES}"
    # The gateway counts models. It cannot tell whether custom code sends the same scores of one again.
    again = "; it can resend" if account.is_foreign else ""
    if allowance.has_updates:
        planned = planned_validations(plan)
        how_often = _up_to(planned, most_validations(plan)) + again
        if plan.compares_on_samples:
            content += "; during training, only one mean and count for a fixed sample of these patients"
        yield Leaving(f"Scores on your validation patients: {content}", how_often, groups, tuple(parts), planned)
        content = "the same as for validation"
    if allowance.has_test:
        unsummed = _outside_sum(account)
        content = "; ".join([content, *_only_in_test(account)])
        facts = (*parts, *_clinical_facts(account))
        protection = groups
        if "rounded" in facts:
            protection += (
                "; a rounded sum can still roughly show one unnamed patient's score, such as that over half of a "
                "tumour was missed"
            )
        yield Leaving(
            f"Scores on your test patients: {content}", f"for one model{again}{unsummed}", protection, facts, 1
        )
        if allowance.has_gains and allowance.has_updates:
            what = "How much better the model is than one trained on your data alone"
            yield Leaving(what, f"once{unsummed}", groups, ("gains",), 1)


def _outside_sum(account: Account) -> str:
    """Return the words that follow how often something leaves, if the sum of the tests usually replaces it."""
    return ", only if your test enters no sum" if account.sums_test else ""


def _summed_test(account: Account, groups: str) -> Iterator[Leaving]:
    plan, allowance = account.plan, account.allowance
    if not account.sums_test:
        return
    if plan.data.has_classes:
        cells = ["sums of the scores", "counts by class and range of probability", "right and wrong decisions"]
        main = "AUC of each class"
    else:
        cells = ["sums of the scores, also of lesions and of patients with and without a structure", "marked sizes"]
        main = "Dice of each structure"
    if allowance.has_gains:
        cells.append("the gain over training alone")
        main += ", and its gain over training alone"
    if allowance.counted:
        cells.append("the numbers of patients in each split, and in the test by class")
    if allowance.subgroups:
        cells.append("the subgroups that are large enough to leave by themselves")
    sites = len(plan.training_sites)
    protection = (
        "no noise; with secure aggregation, the hub sees only a total of "
        f"{summed_sites(secure_quorum(sites), sites)}; that total has no minimum group size, and shows your cells to "
        "whoever knows the others'"
    )
    what = f"Your test results, including groups of a single patient, inside a secure sum: {'; '.join(cells)}"
    yield Leaving(what, "for one model", protection, ("cells", "withheld"), 1)
    size = ", and your number of test patients" if allowance.counted else ""
    what = f"Beside that sum: your own {main}, to two decimals with a confidence interval{size}"
    yield Leaving(what, "for one model", groups, ("is_summed", "main_scores", "patients"), 1)
    what = (
        "Before that sum: whether your test is large enough, what you label, whether you have groups that are empty "
        "or below your minimum size, whether you have gains, and the hospitals of an earlier sum"
    )
    protection = (
        "the hub learns the first and the last; of the rest, the other hospitals read totals, and the hub sees which "
        "figures are missing because of them"
    )
    yield Leaving(what, "before each attempt", protection, ("marks", "summed_before_with"))


def _parts_of_scores(account: Account) -> dict[str, str]:
    """Return what leaves with each exact evaluation, by its field in the audit log."""
    plan, allowance = account.plan, account.allowance
    parts = {}
    if allowance.most_metrics:
        parts["metrics"] = f"up to {allowance.most_metrics} means"
    if allowance.most_metrics and allowance.has_moments:
        parts["moments"] = "sums for confidence intervals"
    if allowance.presence_sums(plan):
        parts["presence"] = "the same sums for patients with and without a structure"
    if allowance.sized_regions(plan):
        parts["marked_sizes"] = (
            "histograms of the marked sizes, with counts of correct answers and unmarked scans, which can be as low "
            "as one"
        )
    # Segmentation sends none, but the gateway would let them pass.
    if allowance.most_classes:
        parts["histograms"] = "for a classifier, histograms and counts of correct predictions"
    return parts


def _only_in_test(account: Account) -> Iterator[str]:
    if _has_mistakes(account, is_test=True) and not _has_mistakes(account, is_test=False):
        yield _MISTAKES
    if facts := _clinical_facts(account):
        rounding = ", or their rounded sums" if "rounded" in facts else ""
        yield f"the means include volume errors, detected lesions and false positives{rounding}"


def _clinical_facts(account: Account) -> tuple[str, ...]:
    """Return the audit fields that a segmentation's clinical scores add; empty if the job sends no such scores."""
    plan, allowance = account.plan, account.allowance
    if not plan.model.is_built_in or plan.data.has_classes or not allowance.most_metrics:
        return ()
    if allowance.min_cases > 1 and allowance.has_moments:
        return ("lesion_definition", "rounded")
    return ("lesion_definition",)


def _has_mistakes(account: Account, *, is_test: bool) -> bool:
    """Return whether cells of a confusion matrix can leave. Foreign code may have classes of its own."""
    classes = classes_of(account.plan.data)
    has_matrix = account.is_foreign or any(len(each) >= FEWEST_CLASSES for each in classes)
    return has_matrix and account.allowance.most_classes > 0 and account.allowance.has_mistakes(is_test=is_test)


def _traits(account: Account) -> Iterator[Leaving]:
    allowance = account.allowance
    yield Leaving(
        "Whether the dataset declares patient IDs, unannotated slices and a pixel size, and whether minCases applies",
        "at each connection",
        "not needed, as this is not patient data",
        ("traits",),
    )
    if allowance.states_no_findings:
        yield from _no_findings(account)
    if allowance.states_small_test(account.plan):
        what = f"Whether you have fewer than {allowance.min_cases} test patients"
        yield Leaving(what, "at each connection", "only yes or no, without their number", ("traits",))


def _no_findings(account: Account) -> Iterator[Leaving]:
    allowance = account.allowance
    protection = "only yes or no; a yes shows it of each of your patients"
    if allowance.min_cases > 1:
        protection += f", and needs {allowance.min_cases} training patients"
    what = "Whether none of your masks has a finding, which lowers your weight"
    yield Leaving(what, "at each connection", protection, ("traits",))
    if allowance.is_masked:
        what = "If a hospital has no findings: your number of training cases, for that hospital's weight"
        protection = (
            "with secure aggregation, that hospital and the hub learn at most the totals of those with and without "
            "findings"
        )
        yield Leaving(what, "in each round", protection, ("summed_by",))


def _patient_counts(account: Account, groups: str) -> Iterator[Leaving]:
    allowance = account.allowance
    if not allowance.counted:
        return
    whom = "held-out patients" if allowance.is_masked else "patients"
    classes = "class" if account.plan.data.has_classes else "whether they have a finding"
    if any(each.is_of_labels for each in allowance.counted):
        classes += ", by label"
    columns = "".join(f', by "{each.name}"' for each in allowance.counted if not each.is_class)
    protection = f"{groups}; a count can show that all your patients have one diagnosis"
    what = f"Numbers of {whom} by split, by {classes}{columns}"
    how_often = "at each connection"
    if account.sums_test:
        how_often += f"; those of the test once{_outside_sum(account)}"
    yield Leaving(what, how_often, protection, ("patients",))


def _unsuitable_scans(account: Account, groups: str) -> Leaving:
    what = "Numbers of patients whose scans may not suit the model, by cause, such as a header without geometry"
    protection = groups
    if account.allowance.min_cases > 1:
        protection += "; rounded down, but a count can show that all your patients are affected"
    return Leaving(what, "with the test", protection, ("unsuitable_scans",))


def _subgroups(account: Account, groups: str) -> Leaving:
    allowance = account.allowance
    columns = ", ".join(f'"{column}"' for column in allowance.subgroups)
    if allowance.noise:
        protection = "the same noise and ε cover them"
    elif allowance.min_cases > 1:
        protection = f"{groups}, but comparing results can show a smaller group"
    else:
        protection = groups
    return Leaving(
        f"Test scores and counts by {columns}", f"once{_outside_sum(account)}", protection, ("subgroups",), 1
    )


def _before_sums(plan: Plan) -> Iterator[Leaving]:
    if not plan.aggregation.is_secure:
        return
    if not shared_noise.settings_of(plan):
        what = "Order of magnitude of the update and of any very large change, and whether it fits a compact encoding"
        facts = ("rounded_norm", "exceeds_model", "missing_bits", "needs_full_encoding")
        protection = "rounded; the other hospitals see the first if an absurdly long update is left out"
        yield Leaving(what, "before each update, even if no sum follows", protection, facts, plan.rounds.count)
    what = "The hospitals of an earlier sum with this update, and whether your cases or filters have changed since"
    yield Leaving(what, "if a round is repeated", "no number of cases", ("summed_before_with", "has_changed"))


def _protection_of_updates(account: Account) -> str:
    plan, allowance = account.plan, account.allowance
    parts = [_describe(rule) for rule in allowance.filters]
    if plan.training.differential_privacy:
        exception = ", but the vote has none" if account.sends_exact_vote else ""
        parts.insert(0, _describe_training(account) + exception)
    if allowance.is_masked:
        parts.append(
            "with secure aggregation, the hub sees only a sum of "
            f"{summed_sites(plan.rounds.quorum, len(plan.training_sites))}"
        )
    else:
        parts.append("the hub can read your individual update")
    if plan.model.local:
        parts.append("some layers stay here")
    if not account.is_policy_known:
        parts.append("your own filters are not known")
    return "; ".join(parts) if len(parts) > 1 or allowance.is_masked else f"no noise; {parts[0]}"


def _describe_training(account: Account) -> str:
    private = account.plan.training.differential_privacy
    if account.is_foreign:
        return "the custom code claims to add noise for each patient"
    if not account.protects_training:
        return "trained with noise, but without a guarantee"
    if private and private.shared_noise:
        return "trained with your share of the noise that protects each patient in the sum"
    return "trained with noise that protects each patient"


def _describe(rule: Filter) -> str:
    match rule:
        case NormClip():
            return f"its size is limited to {rule.max_norm:g}"
        case Percentile():
            return f"only the largest {rule.keep:.0%} leave"
        case GaussianNoise():
            return f"noise of {rule.multiplier:g} times its limited size is added"
        case SparseVector():
            return f"only {rule.keep:.0%} leave, with weak noise"
        case Exclude():
            return "some layers are removed"


def _up_to(planned: int, most: int) -> str:
    return f"at most {_times(most)}" if planned == most else f"{_times(planned)}, at most {most}"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def _profiles(plan: Plan) -> str:
    if has_exact_head(plan):  # it is fitted with them, also where a policy allows no profiles
        return (
            "rounded means and variances of their features. The hub and the job's sites also get the exact values and "
            "gradients. These, and the model's weights, can show who took part"
        )
    if plan.training.coarse_profile:
        return f"rounded means of {FEWEST_PROFILED_PATIENTS} or more patients, which can still hint at who took part"
    return "the model's mean confidence"
