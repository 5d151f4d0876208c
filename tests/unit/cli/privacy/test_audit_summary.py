"""What the summary of an audit log counts as a site's updates."""

import pytest
from tests.unit.cli.privacy.review_subjects import JOB

from fedward_cli.study.audit_summary import Summary


@pytest.mark.parametrize("request_", [{"needs_full_encoding": True}, {"missing_bits": {"bias": 4}}])
def test_each_attempt_counts_the_noise_of_an_update_that_did_not_fit(request_):
    """Such updates all have the same empty file, and each attempt draws other noise."""
    records = []
    for attempt in (1, 2):
        common = JOB | {"attempt": attempt, "round": 1, "nbytes": 48, "epsilon": 2.0, "delta": 1e-5}
        common["masked_with"] = ["south", "west"]
        without_values = common | request_ | {"digest": "empty"}
        in_full = common | {"digest": f"masked {attempt}", "repeat": 1, "charged_as": "empty"}
        for facts in (without_values, without_values, in_full):  # the first one is sent again after an interruption
            records.append({"time": "2026-03-04T12:00:00Z", "event": "update", "facts": facts})

    (job,) = Summary(records).jobs

    assert job.protection.filtered == [(2.0, 1e-5)] * 2


def test_an_update_is_charged_once_it_is_ready_and_counts_once_for_all_its_sums():
    def records(number, *events):
        cost = {"attempt": 1, "round": number, "digest": f"update {number}", "epsilon": 2.0, "delta": 1e-5}
        cost |= {"spent_epsilon": 2.0 * number, "reported_epsilon": number, "reported_spent_epsilon": number}
        own = {"ready": {"missing_bits": {"bias": 4}}, "update": {"nbytes": 48, "masked_with": {"south": "key"}}}
        return [{"time": "2026-03-04T12:00:00Z", "event": each, "facts": JOB | cost | own[each]} for each in events]

    summary = Summary([*records(1, "ready", "update", "ready", "update"), *records(2, "ready")])

    (period,), (job,) = summary.periods, summary.jobs
    assert (period.updates, period.update_bytes) == (1, 48)
    assert (period.spent_epsilon, period.spent_epsilon_of_patients) == (4.0, 2)
    assert job.protection.filtered == [(2.0, 1e-5)] * 2
    assert (job.protection.uploads, job.protection.unmasked) == (1, 0)


def test_a_summed_test_counts_once_for_all_its_attempts_and_names_the_other_sites():
    added = JOB | {"model": "ab", "members": dict.fromkeys(["north", "south", "west"], "key"), "cells": {"auc": [1]}}
    beside = JOB | {"metrics": {}, "is_summed": True, "main_scores": [{"metric": "auc", "value": 0.9}]}
    attempt = [("test_ready", JOB | {"model": "ab", "marks": []}), ("test_sum", added)]
    events = [("genesis", {"site": "north"}), *attempt, *attempt, ("evaluation", beside)]

    summary = Summary({"time": "2026-03-04T12:00:00Z", "event": event, "facts": facts} for event, facts in events)

    (period,), (job,) = summary.periods, summary.jobs
    assert (period.scores, period.scores_without_noise) == (2, 2)
    assert job.protection.summed_with == ("south", "west")
    assert list(dict(job.protection.rows())) == ["Held-out patients", "Test"]
