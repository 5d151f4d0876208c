"""The review of a job: what it would do at one hospital, for a reader who does not know Kubernetes."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from fedward_cli.errors import visible
from fedward_cli.privacy import claims
from fedward_cli.privacy.account import Account, account_of
from fedward_cli.privacy.wording import masking_state
from fedward_cli.study import budgets, coverage, demands, earlier_groups, first_sheet, own_split
from fedward_cli.study.differences import JobChanges, all_settings, compare
from fedward_cli.study.leaving import Leaving, what_leaves
from fedward_cli.study.subject import Subject
from fedward_cli.tasks import commands_of
from fedward_operator.site.terms import describe_rules
from fedward_protocol.datasets.opt_out_files import FILE as OPT_OUT_FILE
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.required_filters import added_filter_warning
from fedward_protocol.privacy.utility import learning_warning

Row = first_sheet.Row

_NEVER_LEAVES = "Scans, ground-truth files, patient names, file names and logs do not leave"


@dataclass(frozen=True, slots=True)
class Review:
    """The content of a job's review, which a hospital reads before it approves the job.

    Much of its text comes from the hub, and is shown as plain text only.

    Attributes:
        guarantee: What is guaranteed, and what is not.
        statement: The researcher's description of the study.
        facts: What follows from the plan and the hospital's policy.
        stays: A sentence on which data do not leave the hospital.
        warnings: The warnings about the job, the gravest first.
        settings: Every setting that the approval covers, as JSON, without the code.
        code: The researcher's files by path.
        opening: The first sheet's rows on who receives what, the worst case, and what can be undone.
        for_patients: The first sheet's account of protection and retention.
        open_points: What to settle before signing.
        purpose: One sentence with what the job does.
        coverage: The first sheet's rows on later jobs, if the whole study is to be approved.
        study_digest: The digest of that study's terms.
    """

    job: str
    site: str
    state: str
    digest: str | None
    guarantee: str
    statement: Sequence[Row]
    facts: Sequence[Row]
    leaving: Sequence[Leaving]
    stays: str
    warnings: Sequence[str]
    settings: str
    code: Mapping[str, str]
    opening: Sequence[Row] = ()
    for_patients: Sequence[Row] = ()
    open_points: Sequence[str] = ()
    purpose: str = ""
    coverage: Sequence[Row] = ()
    study_digest: str | None = None

    @property
    def has_statement(self) -> bool:
        """Whether the researcher has filled in any field of the study's description."""
        return any(text != first_sheet.NOT_STATED for _, text in self.statement)


def review(subject: Subject) -> Review:
    plan = subject.plan
    patients = subject.inspected.patients if subject.inspected else None
    account = account_of(
        plan,
        subject.site,
        subject.policy,
        image=subject.image,
        patients=patients,
        has_open_network=bool(subject.open_network),
        declares_patients=subject.inspected.declares_patients if subject.inspected else None,
        unmasked=subject.unmasked,
    )
    facts = {
        "Asked by": f'the research team "{plan.job.namespace}" of the federation {plan.federation}',
        "Data": _data(subject),
        "Patients": _patients(account),
        "Program": _program(subject),
        "Privacy loss": "; ".join([*claims.privacy_loss(account), *budgets.remaining(subject)]),
        "Resources": demands.resources(subject),
        "Other sites": ", ".join(site for site in plan.sites if site != subject.site) or "none",
    }
    if account.sends_updates and account.allowance.is_masked:
        facts["Aggregation"] = f"secure aggregation is {masking_state(plan, None)}"
    if split := own_split.describe_split(subject):
        facts["Your split"] = split
    if subject.policy:
        facts["Your rules"] = describe_rules(subject.policy, plan.data.dataset)
    if placement := "; ".join(demands.placement(subject)):
        facts["Placement"] = placement
    if compared := compare(subject):
        facts["Differences"] = _differences(compared)
    warnings = list(_warnings(subject, account, compared))
    return Review(
        job=f"{plan.job.namespace}/{plan.job.name}",
        site=subject.site,
        state=subject.state,
        digest=subject.digest,
        guarantee=_guarantee(subject, account),
        statement=first_sheet.statement(plan.study),
        facts=list(facts.items()),
        leaving=list(what_leaves(account)),
        stays=_stays(account),
        warnings=warnings,
        settings=_settings(subject),
        code=_code(plan),
        opening=first_sheet.opening(account),
        for_patients=[("Data", _data(subject)), *first_sheet.for_patients(subject, account)],
        open_points=list(_open_points(subject, account, len(warnings))),
        purpose=_purpose(account),
        coverage=_coverage(subject, account),
        study_digest=subject.study_digest if subject.study_until else None,
    )


def _guarantee(subject: Subject, account: Account) -> str:
    if subject.policy is None and subject.digest:
        return f"{claims.guarantee(account)} This does not take your policy into account, because it could not be read."
    return claims.guarantee(account)


def _coverage(subject: Subject, account: Account) -> Sequence[Row]:
    if subject.study_until is None:
        return ()
    return coverage.rows(account, subject.study_until, ends_with_job=subject.ends_with_job)


def _purpose(account: Account) -> str:
    plan = account.plan
    verb = "train" if account.sends_updates else "test"
    data = f'your dataset "{plan.data.dataset}"'
    commands = commands_of(plan)
    if commands is None or account.is_foreign:
        return (
            f"This job runs the researcher's own program on {data}, to {verb} a model whose task Fedward cannot check."
        )
    return f"This job uses {data} to {verb} a model that {commands.purpose(plan)}."


def _open_points(subject: Subject, account: Account, warnings: int) -> Iterator[str]:
    if subject.objection:
        yield "Your policy rejects this job, so it will not run."
    if account.may_bypass_gateway:
        yield "Ask your IT staff to block this program's network access, or to confirm that it cannot send data out."
    if subject.policy is None and subject.digest:
        yield (
            "Your policy could not be read, so this page omits your rules and case counts. Ask your IT staff for the "
            "permission to list sitepolicies, and review the job again."
        )
    yield from earlier_groups.warnings(subject, account)
    if subject.study_until:
        yield from coverage.unlimited_noise(account)
    yield from _gaps_in_statement(subject.plan)
    yield from budgets.unlimited_sums(subject, account)
    if warnings:
        yield f"Ask your IT staff to explain the {warnings} warning{'s' * (warnings > 1)} on the second sheet."


def _gaps_in_statement(plan: Plan) -> Iterator[str]:
    if missing := [name.lower() for name, text in first_sheet.statement(plan.study) if text == first_sheet.NOT_STATED]:
        yield f"The researcher's statement lacks: {', '.join(missing)}."


def _code(plan: Plan) -> dict[str, str]:
    if plan.model.script:
        return plan.model.script.paths()
    return dict(plan.model.bundle.files) if plan.model.bundle else {}


def _settings(subject: Subject) -> str:
    document = all_settings(subject.plan, subject)
    for source in filter(None, (document["model"].get("script"), document["model"].get("bundle"))):
        source["files"] = list(source["files"])  # the review shows their texts as code
    return json.dumps(document, indent=2, ensure_ascii=False)


def _differences(compared: JobChanges) -> str:
    """Describe the differences from an approved job, beginning with those that may weaken privacy."""
    parts = [f"May protect less: {'; '.join(compared.weakenings)}"] if compared.weakenings else []
    parts += [f"Others: {'; '.join(compared.others)}"] if compared.others else []
    return f"from {compared.job}, which you approved. {'. '.join(parts) or 'None'}"


def _stays(account: Account) -> str:
    if account.may_bypass_gateway:
        return (
            "Anything else that the custom code sends past your gateway. Every participating hospital receives the "
            "model."
        )
    unless = ", unless the custom code hides them in the above" if account.is_foreign else ""
    return f"{_NEVER_LEAVES}{unless}. Every participating hospital receives the model."


def _data(subject: Subject) -> str:
    plan, inspected = subject.plan, subject.inspected
    text = f'your dataset "{plan.data.dataset}"'
    if inspected is not None and inspected.complete is not None:
        patients = f" of {inspected.patients} patients" if inspected.patients is not None else ""
        if inspected.declares_patients is False:
            patients = ", with no patient IDs declared"
        is_files = subject.policy and (dataset := subject.policy.dataset(inspected.name)) and dataset.format == "files"
        text += f": {inspected.complete} {'files' if is_files else 'usable cases'}{patients}"
        text += f" on {inspected.inspected_at[:10]}" if inspected.inspected_at else ""
    elif subject.policy is None:
        text += ", whose size is not known"
    else:
        text += ", which has not been counted"
    if plan.data.is_unlabelled:
        text += ". The job uses scans with and without labels, which can be more than your inspection has counted"
    if commands := commands_of(plan):
        text += f". Scans: {', '.join(plan.data.modalities)}. {commands.labels(plan)}"
    return text


def _patients(account: Account) -> str:
    plan = account.plan
    if plan.model.bundle:
        return (
            f"those whom the bundle lists. Fedward removes those in {OPT_OUT_FILE} from its lists, "
            "or stops the site. The bundle's own code can open all files in the folder"
        )
    chosen = f"everyone in the dataset when the job first starts, except those listed in {OPT_OUT_FILE}"
    if account.is_foreign:
        chosen = (
            "code that opens files by itself can use everyone in the folder, even test patients and those who have "
            f"withdrawn. If the custom code lets Fedward choose: {chosen}"
        )
    if not account.allowance.has_updates:
        return f"{chosen}. Their data are used only to test the final model"
    validation, test = plan.data.validation_fraction, plan.data.test_share
    shares = {"training": 1 - validation - test, "validation": validation, "the final test": test}
    if not plan.rounds.count:
        del shares["training"]
    parts = "The job uses " + ", ".join(f"{share:.0%} for {use}" for use, share in shares.items() if share > 0)
    if plan.data.fold:
        return (
            f"{chosen}. {parts}, apart from those whom the dataset's own split holds out. This is {plan.data.fold} "
            "of a cross-validation: the folds together train on each patient, and release scores of all of them"
        )
    if plan.data.fits_split:
        return f"{chosen}. {parts}, unless the dataset has its own split, or a group is too small to be scored"
    return f"{chosen}. {parts}, unless the dataset has its own split"


def _program(subject: Subject) -> str:
    model, files = subject.plan.model, _code(subject.plan)
    lines = sum(len(text.splitlines()) for text in files.values())
    size = f"{len(files)} file{'' if len(files) == 1 else 's'}, {lines} lines" if files else "inside the image"
    if model.script:
        command = visible(shlex.join([model.script.entry, *model.script.args]))
        text = f"the researcher's own code ({size}), started as {command}"
    elif model.bundle:
        text = f"the researcher's MONAI bundle, which can contain any code ({size})"
    else:
        text = "Fedward's built-in task"
    return (
        f"{text}, in the researcher's container image {subject.image}"
        if subject.image
        else f"{text}, in the container image that you installed"
    )


def _warnings(subject: Subject, account: Account, compared: JobChanges | None) -> Iterator[str]:
    plan = subject.plan
    if subject.objection:
        yield f"Your policy rejects this job: {subject.objection}."
    yield from _risks(subject, account)
    yield from own_split.warn_of_size(subject)
    yield from claims.large_epsilons(account)
    yield from budgets.unlimited_sums(subject, account)
    if compared and compared.weakenings:
        yield f"It may protect less than {compared.job}, which you approved; see Differences."
    if subject.policy is None:
        yield "The hospital's policy is not known, so this page shows only the job's own protection."
    yield from demands.warnings(subject)
    if account.is_policy_known and account.allowance.min_cases <= 1:
        what = "count" if account.held_out else "score"
        yield f"Your policy sets no minimum group size (privacy.minCases), so a single patient's {what} can be sent."
    if plan.data.patient_pattern:
        yield (
            f"The job reads patient IDs from case names with {plan.data.patient_pattern}. If that fails, and "
            "your dataset declares no patient IDs, minCases and ε protect cases rather than patients."
        )
    yield from budgets.problems(subject, account)
    if account.sends_updates:
        yield from _warnings_about_learning(subject, account)


def _risks(subject: Subject, account: Account) -> Iterator[str]:
    if account.may_bypass_gateway:
        yield f"Custom code may send scans past your gateway and its audit log: {subject.open_network}."
    yield from claims.risks(account)
    if account.is_foreign and subject.is_network_unknown:
        yield (
            "This review cannot see whether a network policy lets the custom code send scans past your gateway. "
            "If one does, no limit on this page holds. Check with fedward doctor."
        )


def _warnings_about_learning(subject: Subject, account: Account) -> Iterator[str]:
    plan = subject.plan
    patients = subject.inspected.patients if subject.inspected else None
    if patients and subject.parameters:
        warning = learning_warning(plan, subject.parameters, [patients] * len(plan.training_sites))
        if warning:
            yield f"If the other sites have as many patients as yours, {warning}."
    if added := added_filter_warning(plan, [each.name for each in account.allowance.filters]):
        yield f"Let the researcher know that {added.message}."
