"""A classification job whose sites share the noise, from the command line to the audit log."""

import json

import pytest
from tests.process.in_process import fedward
from tests.unit.imaging.classification.factories import published_backbone, write_pictures

pytestmark = [
    pytest.mark.process,
    pytest.mark.torch,
    pytest.mark.extended,
    pytest.mark.usefixtures("classification_server"),
]

SITES = ("east", "north", "south")
SETTINGS = (
    "training.differentialPrivacy.targetEpsilon=1",
    "training.differentialPrivacy.sharedNoise.colludingSites=1",
    "training.patch=[28, 28]",
    "model.network.args.depth=1",
)


def test_three_small_sites_are_warned_and_spend_the_promised_epsilon(tmp_path):
    published_backbone()
    for number, site in enumerate(SITES):
        write_pictures(tmp_path / site, 100 * number, 20)
    options = [f"--site={site}={tmp_path / site}" for site in SITES] + [f"--set={each}" for each in SETTINGS]

    printed = fedward("run", *options, "--target=diagnosis", "--rounds=3", f"--out={tmp_path / 'run'}")

    assert printed.index("learn little for its ε: with 769 trained parameters") < printed.index("round 1/3")
    assert "learn little for its ε" in (tmp_path / "run/model-card.md").read_text("utf-8")
    assert "Gaussian noise to clipped gradients. That gives each training patient differential privacy" in printed
    assert "with ε = 1, δ = 1e-05 (2.15 for a changed diagnosis) if " in printed
    lines = [line for log in (tmp_path / "run/audit").rglob("*.jsonl") for line in log.read_text().splitlines()]
    updates = [record["facts"] for record in map(json.loads, lines) if record["event"] == "update"]
    last = [each for each in updates if each["round"] == 3]
    assert [tuple(each["masked_with"]) for each in last] == [SITES] * 3
    assert all(0.999 < each["reported_spent_epsilon"] <= 1 for each in last)
    # As in the table of docs/reference/privacy-methods.md.
    assert {round(each["job_epsilon_alone"], 1) for each in updates} == {1.5}
