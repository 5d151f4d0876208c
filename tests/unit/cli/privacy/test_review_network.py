"""A review promises nothing that a researcher's code could get around through the hospital's network."""

import json

import pytest
from tests.unit.cli.privacy.review_subjects import NOISE, script
from tests.unit.operator.site.conftest import plan_for, policy, site_job

from fedward_cli.study.pages import as_text
from fedward_cli.study.review import review
from fedward_cli.study.subject import of_site_job

CLOSED = {"type": "Isolated", "status": "True", "reason": "NoOpenPolicy", "message": "no policy"}
ACCEPTED = {"type": "Isolated", "status": "False", "reason": "NetworkPolicyAccepted", "message": "allow-dns"}
PROMISES = ("your gateway limits", "Random noise limits", "do not leave", "for the whole dataset ε")


@pytest.fixture(autouse=True)
def without_kubectl(monkeypatch, tmp_path):
    """Keep the question about spent budgets from reaching a cluster."""
    monkeypatch.setenv("PATH", str(tmp_path))


def page(plan, *conditions):
    def stored(spec):
        metadata = {"name": "job", "namespace": "fedward", "uid": "1", "creationTimestamp": "2026-01-01T00:00:00Z"}
        return {"metadata": metadata, "spec": spec.model_dump(mode="json", by_alias=True, exclude_none=True)}

    def kubectl(arguments, given=None):
        rules = stored(policy(privacy={"requiredFilters": [NOISE]})) | {"status": {"conditions": conditions}}
        return json.dumps({"items": [rules] if "sitepolicies.fedward.io" in arguments else []})

    return " ".join(as_text(review(of_site_job(stored(site_job(plan)), kubectl))).split())


def test_an_accepted_network_policy_ends_the_promises_about_foreign_code():
    plan = plan_for(model=script())
    closed = page(plan, CLOSED)
    opened = page(plan, ACCEPTED)
    assert [each for each in PROMISES if each not in closed] == []
    assert [each for each in PROMISES if each in opened] == []
    assert "allow-dns" in opened


def test_a_site_that_does_not_report_on_its_network_gets_a_warning():
    plan = plan_for(model=script())
    assert "fedward doctor" in page(plan)
    assert "fedward doctor" not in page(plan, CLOSED)


def test_the_built_in_task_keeps_its_promises():
    assert page(plan_for(), ACCEPTED) == page(plan_for(), CLOSED)
