"""The review of a job: what it would do at one hospital, for a reader who does not know Kubernetes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta

from fedward_cli.study.differences import compare
from fedward_cli.study.leaving import Leaving, allowance_of, what_leaves
from fedward_cli.study.subject import Subject
from fedward_cli.tasks import commands_of
from fedward_node.gateway.accounting import MEANINGFUL_EPSILON, gaussian_cost
from fedward_node.gateway.disclosure import Allowance
from fedward_protocol.datasets.opt_outs import FILE as OPT_OUT_FILE
from fedward_protocol.plan import GaussianNoise, Plan, Study
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.utility import filter_warning, learning_warning

Row = tuple[str, str]

_NEVER_LEAVES = "Scans, labels, names of patients and files, and log lines do not leave"
_MOST_LISTED = 6


@dataclass(frozen=True, slots=True)
class Review:
    """The content of the page. Much of its text comes from the hub, and is shown as plain text only.

    Attributes:
        statement: the researcher's own words.
        facts: what follows from the plan and the hospital's policy.
        stays: what does not leave.
        warnings: the gravest first.
        appendix: the whole of the lists that `facts` cuts short.
        code: the researcher's files by path.
    """

    job: str
    site: str
    state: str
    digest: str | None
    statement: Sequence[Row]
    facts: Sequence[Row]
    leaving: Sequence[Leaving]
    stays: str
    warnings: Sequence[str]
    appendix: Sequence[Row]
    code: Mapping[str, str]


def review(subject: Subject) -> Review:
    plan = subject.plan
    allowance = allowance_of(plan, subject.site, subject.policy)
    study = plan.study or Study()
    statement = {"Title": study.title, "Purpose": study.purpose, "Contact": study.contact, "Ethics": study.ethics}
    lists = {"Other sites": [site for site in plan.sites if site != subject.site]}
    facts = {
        "Asked by": f'the group "{plan.job.namespace}" of the federation {plan.federation}',
        "Data": _data(subject),
        "Patients": _patients(subject, allowance),
        "Program": _program(subject),
        "Privacy loss": _privacy_loss(subject, allowance),
        "Resources": _resources(subject),
        "Other sites": _listed(lists["Other sites"]) or "none",
    }
    if compared := compare(subject):
        other, differences = compared
        lists["Differences"] = differences
        facts["Differences"] = f"from {other}, which you approved: {_listed(differences, '; ') or 'none'}"
    return Review(
        job=f"{plan.job.namespace}/{plan.job.name}",
        site=subject.site,
        state=subject.state,
        digest=subject.digest,
        statement=[(name, text or "not stated") for name, text in statement.items()],
        facts=list(facts.items()),
        leaving=list(what_leaves(plan, allowance, is_foreign=_is_foreign(subject))),
        stays=_stays(subject),
        warnings=list(_warnings(subject, allowance)),
        appendix=[(name, "; ".join(whole)) for name, whole in lists.items() if len(whole) > _MOST_LISTED],
        code=_code(plan),
    )


def _code(plan: Plan) -> dict[str, str]:
    if plan.model.script:
        return plan.model.script.paths()
    return dict(plan.model.bundle.files) if plan.model.bundle else {}


def _is_foreign(subject: Subject) -> bool:
    return not subject.plan.model.is_built_in or subject.image is not None


def _stays(subject: Subject) -> str:
    unless = ", unless the foreign code hides them in the above" if _is_foreign(subject) else ""
    return f"{_NEVER_LEAVES}{unless}. Every site receives the model."


def _data(subject: Subject) -> str:
    plan, inspected = subject.plan, subject.inspected
    text = f'your data set "{plan.data.dataset}"'
    if inspected is not None and inspected.complete is not None:
        patients = f" of {inspected.patients} patients" if inspected.patients is not None else ""
        is_files = subject.policy and (dataset := subject.policy.dataset(inspected.name)) and dataset.format == "files"
        text += f": {inspected.complete} {'files' if is_files else 'usable cases'}{patients}"
        text += f" on {inspected.inspected_at[:10]}" if inspected.inspected_at else ""
    else:
        text += ", which has not been counted"
    if commands := commands_of(plan):
        text += f". Scans: {_listed(plan.data.modalities)}. {commands.labels(plan, _listed)}"
    return text


def _patients(subject: Subject, allowance: Allowance) -> str:
    plan = subject.plan
    if plan.model.bundle:
        return f"all in the folder, even those in {OPT_OUT_FILE}; the bundle itself divides them"
    chosen = f"all who are in the data set when the job first starts, except those in {OPT_OUT_FILE}"
    if _is_foreign(subject):
        chosen = f"the foreign code can use all in the folder. If it lets Fedward choose: {chosen}"
    if not allowance.has_updates:
        return f"{chosen}. They only test the finished model"
    validation, test = plan.data.validation_fraction, plan.data.test_fraction or 0
    shares = {"train the model": 1 - validation - test, "validate it": validation, "test it at the end": test}
    if not plan.rounds.count:
        del shares["train the model"]
    parts = ", ".join(f"{share:.0%} {use}" for use, share in shares.items() if share > 0)
    return f"{chosen}. {parts}, unless the data set has its own split"


def _program(subject: Subject) -> str:
    model, files = subject.plan.model, _code(subject.plan)
    lines = sum(len(text.splitlines()) for text in files.values())
    size = f"{len(files)} file{'' if len(files) == 1 else 's'}, {lines} lines" if files else "inside the image"
    if model.script:
        arguments = f" {' '.join(model.script.args)}"[:200].rstrip()
        text = f"the researcher's own code ({size}), started as {model.script.entry}{arguments}"
    elif model.bundle:
        text = f"the researcher's MONAI bundle, which can contain any code ({size})"
    else:
        text = "Fedward's built-in task"
    return f"{text}, in the researcher's image {subject.image}" if subject.image else f"{text}, in your installed image"


def _epsilon_of_updates(plan: Plan, allowance: Allowance) -> float | None:
    """Return the ε of all of a site's updates in this job; None without a guarantee."""
    noises = [rule for rule in allowance.filters if isinstance(rule, GaussianNoise)]
    return min((gaussian_cost(rule, plan.rounds.count).epsilon(rule.delta) for rule in noises), default=None)


def _privacy_loss(subject: Subject, allowance: Allowance) -> str:
    plan, spent = subject.plan, subject.spent
    if not allowance.has_updates or not plan.rounds.count:
        return "no update leaves, so no budget is spent"
    privacy = subject.policy.privacy if subject.policy else None
    parts = []
    if (epsilon := _epsilon_of_updates(plan, allowance)) is not None:
        parts.append(f"ε = {epsilon:.3g} for your whole data set (smaller is safer)")
    if privacy and privacy.budget:
        parts.append(_budget(privacy.budget.epsilon, spent.updates if spent else None))
    if private := plan.training.differential_privacy:
        by_noise = f"an ε that follows from noise {private.noise_multiplier} and your number of patients"
        of_patient = shared_noise.job_epsilon(plan)
        parts.append(f"for each patient {by_noise if of_patient is None else f'ε = {of_patient:.4g}'}")
        if _is_foreign(subject):
            parts[-1] += ", as the foreign code claims; your gateway cannot check that"
        if private.shared_noise:
            parts.append(_shared_noise(plan, private.shared_noise.colluding_sites))
        elif not (privacy and privacy.patient_budget):
            parts.append("a hub that repeats rounds raises it, because you have set no patientBudget")
    if privacy and privacy.patient_budget:
        parts.append(_budget(privacy.patient_budget.epsilon, spent.patients if spent else None))
    if epsilon is None and not private:
        parts.insert(0, "not bounded: no noise with a useful guarantee (ε) is added")
    else:
        parts.append("ε covers the updates, not the scores and counts")
    return "; ".join(parts)


def _shared_noise(plan: Plan, colluding: int) -> str:
    others = "one other site colludes" if colluding == 1 else f"{colluding} other sites collude"
    alone = shared_noise.epsilon_alone(plan)
    return f"the sites share the noise, so this holds if at most {others} with the hub; if all do, ε = {alone:.3g}"


def _budget(total: float, spent: float | None) -> str:
    if spent is None:
        return f"your budget is {total:g}, and what is left of it is not known"
    return f"{max(total - spent, 0):.3g} of your budget of {total:g} is left"


def _resources(subject: Subject) -> str:
    plan, resources, policy = subject.plan, subject.resources, subject.policy
    gpus = resources.gpu.count if resources.gpu else 0
    parts = [f"{gpus or 'no'} GPU{'s' if gpus > 1 else ''}"]
    if memory := resources.memory or (policy.limits.memory if policy else None):
        parts.append(f"{memory} of memory")
    if traffic := dict(subject.traffic):
        parts.append(f"each round {traffic['uploadPerSiteAndRound']} out and {traffic['downloadPerSiteAndRound']} in")
    else:
        parts.append("each round at most one model's size out and in")
    limit = f"at most {timedelta(seconds=round(plan.active_deadline_s))}" if plan.active_deadline_s else "no time limit"
    parts.append(f"{plan.rounds.count} rounds, {limit}")
    if policy and policy.schedule:
        parts.append("only in your time windows")
    if policy and (dataset := policy.dataset(plan.data.dataset)) and dataset.until:
        parts.append(f"not after {dataset.until}")
    return "; ".join(parts)


def _warnings(subject: Subject, allowance: Allowance) -> Iterator[str]:
    plan = subject.plan
    if subject.objection:
        yield f"Your policy rejects this job: {subject.objection}."
    if subject.policy is None:
        yield "The hospital's policy is not known here, so this page shows only the job's own protection."
    if _is_foreign(subject):
        yield (
            "Foreign code runs on your data. It can read the whole folder, ignore opt-outs, and hide data in what "
            "leaves. Have it read before you approve."
        )
    if subject.image and "@sha256:" not in subject.image:
        yield "The image is named without a digest, so its content can change after your approval."
    if allowance.min_cases <= 1:
        yield "No smallest group is set (privacy.minCases), so a single patient's score can leave."
    if allowance.has_updates and plan.rounds.count:
        yield from _warnings_about_updates(subject, allowance)
    study = plan.study or Study()
    if missing := [name for name in ("purpose", "contact", "ethics") if not getattr(study, name)]:
        yield f"The researcher's statement lacks: {', '.join(missing)}."


def _warnings_about_updates(subject: Subject, allowance: Allowance) -> Iterator[str]:
    plan = subject.plan
    epsilon = _epsilon_of_updates(plan, allowance)
    is_weak = (shared_noise.job_epsilon(plan) or 0) > MEANINGFUL_EPSILON
    protects_patients = plan.training.differential_privacy is not None and not (is_weak or _is_foreign(subject))
    if not protects_patients and (epsilon is None or epsilon > MEANINGFUL_EPSILON):
        seen = "The sum of the updates" if allowance.is_masked else "An update"
        yield f"{seen} without enough noise can reveal that a patient took part, and at worst parts of images."
        yield from commands.cautions(plan) if (commands := commands_of(plan)) else ()
    if shared_noise.settings_of(plan):
        yield (
            f"Your site adds 1/{shared_noise.noise_parts(plan)} of the noise's variance. Your patients rely on the "
            "other sites for the rest: check that they are real, independent hospitals."
        )
    patients = subject.inspected.patients if subject.inspected else None
    if patients and subject.parameters:
        warning = learning_warning(plan, subject.parameters, [patients] * len(plan.training_sites))
        if warning:
            yield f"If the other sites have as many patients as yours, {warning}."
    if warning := filter_warning(plan, allowance.filters):
        yield f"With the filters that run at your site, {warning}."
    if problem := _budget_problem(subject, epsilon):
        yield problem
    if len(plan.training_sites) == 2:
        yield "Only two sites train, so the other one can compute your updates."


def _budget_problem(subject: Subject, epsilon: float | None) -> str | None:
    privacy = subject.policy.privacy if subject.policy else None
    spent = subject.spent
    if privacy and privacy.budget:
        if epsilon is None or (spent is not None and spent.updates is None):
            return "Your budget lets no update leave, because this job or an earlier one has no guarantee."
        if epsilon + ((spent.updates or 0) if spent else 0) > privacy.budget.epsilon:
            return "Your budget may be spent before the last round; your site then stops."
    private = subject.plan.training.differential_privacy
    if privacy and privacy.patient_budget and private:
        total = (shared_noise.job_epsilon(subject.plan) or 0) + (spent.patients if spent else 0)
        if total > privacy.patient_budget.epsilon:
            return "Your budget for patients will be spent before the last round; your site then stops."
    return None


def _listed(names: Sequence[str], separator: str = ", ") -> str:
    more = f" and {len(names) - _MOST_LISTED} more" if len(names) > _MOST_LISTED else ""
    return separator.join(names[:_MOST_LISTED]) + more
