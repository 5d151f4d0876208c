"""What leaves of the check of labels."""

from dataclasses import replace

import pytest
from tests.unit.node.gateway.scores.evaluation_calls import leaving

from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.label_check.evidence import Cause, Estimate, Evidence
from fedward_protocol.plan import GaussianNoise
from fedward_protocol.scores.summaries import Summaries

GIVEN = Evidence(
    agreement=Estimate(0.41234, 0.0312, 12),
    confident_agreement=Estimate(0.6, 0.1, 4),
    sizes={"wt": Estimate(0.2049, 0.01, 9), "tc": Estimate(0.3, 0.01, 4), "Ada": Estimate(0.3, 0.01, 9)},
    cause=Cause.MIRRORED,
    cause_patients=6,
    by_label={"wt": Estimate(0.74, 0.01, 12), "et": Estimate(0.2, 0.01, 4)},
)


async def released(site, given=GIVEN, **policy):
    left = await leaving(site, Summaries(label_check=given), asked=False, test=False, **policy)
    return Summaries.read(left.summaries).label_check


async def test_only_rounded_means_of_enough_patients_leave_and_the_log_has_them(site):
    expected = Evidence(
        agreement=Estimate(0.41, 0.03),
        sizes={"wt": Estimate(0.2, 0.01)},
        cause=Cause.MIRRORED,
        by_label={"wt": Estimate(0.7, 0.01)},
    )
    assert await released(site, min_cases=5) == expected
    logged = site.audit.of("evaluation")[0]["label_check"]
    assert (logged["agreement"], logged["sizes"], logged["cause"]) == (
        [0.41, 0.03],
        {"wt": [0.2, 0.01]},
        "MasksMirrored",
    )
    assert await released(site, min_cases=7) == replace(expected, cause=None)


@pytest.mark.parametrize(
    "policy",
    [
        {"min_cases": 13},
        {"evaluation": EvaluationLimits(intervals=False)},
        {"evaluation": EvaluationLimits(max_metrics=0)},
        {"required_filters": (GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=1),)},
    ],
)
async def test_nothing_leaves_a_small_a_strict_or_a_private_site(site, policy):
    assert await released(site, **policy) is None


async def test_a_site_whose_fault_is_withheld_does_not_look_sound(site):
    shifted = replace(GIVEN, agreement=Estimate(0.8, 0.02, 12), cause=Cause.SHIFTED)
    assert await released(site, shifted, min_cases=7) is None
