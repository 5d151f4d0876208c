"""The example's classification with differential privacy, whose scores leave with noise. `make e2e` runs it too."""

import json

import pytest
from tests.process.in_process import fedward
from tests.unit.imaging.classification.factories import (
    PRIVATE_PATIENTS,
    PRIVATE_SPEC,
    published_backbone,
    write_pictures,
)

from fedward_cli.records import read_result

pytestmark = [
    pytest.mark.process,
    pytest.mark.torch,
    pytest.mark.extended,
    pytest.mark.usefixtures("classification_server"),
]

SITES = ("south", "west")


def test_a_private_classifier_is_chosen_and_tested_by_noisy_scores_within_its_epsilon(tmp_path):
    published_backbone()
    for number, site in enumerate(SITES):
        write_pictures(tmp_path / site, 1000 * number, PRIVATE_PATIENTS)
    options = [f"--site={site}={tmp_path / site}" for site in SITES]
    options += [f"--set={field}={json.dumps(value)}" for field, value in PRIVATE_SPEC.items()]

    printed = fedward("run", *options, "--target=diagnosis", f"--out={tmp_path / 'run'}")

    assert "with noise" in printed
    result = read_result(tmp_path / "run")
    assert all(score.has_noise and score.low <= score.value <= score.high for score in result.scores)
    overall = {(score.split, score.metric): score.value for score in result.scores if not score.site}
    assert result.score == overall["validation", "auc"] > 0.6
    assert overall["test", "auc"] > 0.6
    assert ("test", "sensitivity") in overall
    lines = [line for log in (tmp_path / "run/audit").rglob("*.jsonl") for line in log.read_text().splitlines()]
    records = [record["facts"] for record in map(json.loads, lines) if record["event"] in ("update", "evaluation")]
    scored = [each for each in records if each["metrics"] or "noisy" in each or "histograms" in each]
    assert sorted(each["split"] for each in scored) == ["test", "test", "validation", "validation"]
    assert {each["scores_epsilon"] for each in scored} == {8}
    assert not any("histograms" in each or "moments" in each for each in records)
