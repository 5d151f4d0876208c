"""A classifier's bundle predicts without Fedward as `fedward predict` does."""

import csv
import re

import pytest
from tests.unit.cli.models.classifier_bundles import exported_classifier, untrained_bundle, write_scans

from fedward_cli import api

pytestmark = pytest.mark.torch

MULTI_LEVEL = {"depth": 7, "multi_level": True}


@pytest.mark.parametrize(
    ("channels", "patch", "trained_blocks", "args"),
    [
        (("CTA",), [28, 14, 3], 0, {}),
        pytest.param(("CTA",), [28, 14, 3], 1, {}, marks=pytest.mark.thorough),
        pytest.param(("CTA",), [48, 32], "all of a MobileNet", {}, marks=pytest.mark.thorough),
        (("CT",), [28, 14, 3], 0, MULTI_LEVEL),
        (("T2",), [28, 14, 3], 1, {}),
        (("red", "green", "blue"), [28, 14], 1, {}),
        (("xray",), [14, 28], 1, {}),
        pytest.param(("xray",), [14, 28], 1, MULTI_LEVEL, marks=pytest.mark.thorough),
        (("red", "green", "blue"), [48, 32], "all of a MobileNet", {}),
    ],
)
def test_classify_py_agrees_with_predict(channels, patch, trained_blocks, args, tmp_path, monkeypatch):
    bundle = untrained_bundle(channels, patch, trained_blocks, tmp_path, **args)
    write_scans(tmp_path / "scans", is_volume=len(patch) == 3)
    results = {each.case: each for each in api.predict(bundle, tmp_path / "scans", out=tmp_path / "out").scans}

    assert not any(re.search(r"(from|import) fedward", each.read_text()) for each in bundle.glob("*.py"))
    classifier = exported_classifier(bundle, monkeypatch)
    for row in csv.DictReader((tmp_path / "out/predictions.csv").read_text("utf-8-sig").splitlines()):
        (scan,) = (tmp_path / "scans").glob(f"{row['case']}.*")
        for target, found in classifier.predict(scan).items():
            expected = {name: float(row[f"probability_{target}_{name}"]) for name in found["probabilities"]}
            assert all(0.01 < each < 0.99 for each in expected.values())
            assert results[row["case"]].classes[target] == api.PredictedClass(found["predicted"], expected)
            assert found == {
                "predicted": row[f"predicted_{target}"],
                "probabilities": pytest.approx(expected, abs=1e-4),
            }
    with pytest.raises(ValueError, match="channels"):
        classifier.predict(scan, scan)


def test_predict_and_classify_py_decide_by_the_weights(tmp_path, monkeypatch):
    weights = {"flat": 1, "round": 1, "tall": 100}
    bundle = untrained_bundle(("xray",), [14, 28], 1, tmp_path, decision_weights={"Shape": {"Tall": 100}})
    write_scans(tmp_path / "scans", is_volume=False)

    results = api.predict(bundle, tmp_path / "scans", out=tmp_path / "out").scans

    classifier = exported_classifier(bundle, monkeypatch)
    changed = 0
    for result in results:
        shape = result.classes["shape"]
        expected = max(weights, key=lambda name: weights[name] * shape.probabilities[name])
        assert shape == api.PredictedClass(expected, shape.probabilities)
        assert classifier.predict(result.scan)["shape"]["predicted"] == expected
        changed += expected != max(weights, key=shape.probabilities.get)
    assert changed
    assert (tmp_path / "out/heat-maps.html").read_text("utf-8").count("because of its weight") == changed
