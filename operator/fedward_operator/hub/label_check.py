"""The verdicts on the sites' labels in the status of a FederatedJob."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_operator import reasons
from fedward_operator.api.job.status import LONGEST_VERDICT
from fedward_operator.api.typed_dicts import LabelCheckInStatusDict, SiteInJobDict
from fedward_operator.conditions import ConditionState
from fedward_protocol.label_check.verdicts import NO_FAULT, SUSPECT
from fedward_protocol.wire import federation_pb2 as pb

CONDITION = "LabelsDoubtful"


def site_verdict(progress: pb.SiteStatus | None, before: SiteInJobDict) -> LabelCheckInStatusDict | None:
    """Return the `labelCheck` field of a site's status, which says whether its labels agree with the model.

    If the aggregator reports no result, for example because it has ended, the value in `before` is kept.
    """
    if progress is None or not progress.label_check.reason:
        return before.get("labelCheck")
    return {"reason": progress.label_check.reason, "message": progress.label_check.message[:LONGEST_VERDICT]}


def labels_condition(sites: Sequence[SiteInJobDict]) -> ConditionState | None:
    """Return the job's condition LabelsDoubtful, or None while no site has a result of its label check.

    The status is True if any site's labels are suspect, False if every site's check found no fault, and else Unknown.
    """
    verdicts = {site["name"]: site["labelCheck"] for site in sites if "labelCheck" in site}
    if not verdicts:
        return None
    if suspect := {name: each for name, each in verdicts.items() if each["reason"] in SUSPECT}:
        message = " ".join(f"{name}: {each['message']}" for name, each in suspect.items())
        return ConditionState(CONDITION, True, reasons.LABELS_DISAGREE, message)
    if unknown := [site["name"] for site in sites if site.get("labelCheck", {}).get("reason") != NO_FAULT]:
        message = f"the labels of {', '.join(unknown)} could not be assessed; see labelCheck in status.sites"
        return ConditionState(CONDITION, None, reasons.LABELS_NOT_JUDGED, message)
    message = "no systematic labelling error was found at any site; individual labels may still be wrong"
    return ConditionState(CONDITION, False, reasons.NO_COMMON_FAULT, message)
