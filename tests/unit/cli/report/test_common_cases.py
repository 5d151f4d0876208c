"""Every table of a paired comparison has only the common cases. NumPy and scikit-learn give the answers."""

import json
from types import SimpleNamespace

import numpy as np
import pytest
from sklearn.metrics import recall_score, roc_auc_score
from tests.unit.cli import runs
from tests.unit.cli.report.scored_runs import read_csv
from tests.unit.imaging.segmentation.factories import a_plan

import fedward
from fedward.scores import CaseScores
from fedward_cli.folders.run import Folder
from fedward_cli.local.compare.page import write_comparison
from fedward_cli.records import Network, Score, SiteResult
from fedward_cli.records.result import Segmentation
from fedward_cli.report.comparison import RunComparison
from fedward_cli.report.paired.common_cases import screening_tables
from fedward_cli.report.paired.scores import PairedScores, Trained
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.plan import Plan
from fedward_protocol.plan.model import GIVEN_MASKS
from fedward_protocol.wire import federation_pb2 as pb

SITES = {"test": "north", "external": "east"}
IS_ILL = np.arange(16) % 2 == 0
SMALLEST = {"run": 2, "tool": 0}
"""The smallest marked size that makes a scan positive."""


def answers(name, site):
    """Return the Dice and the marked size of each case. The tool finds almost nothing at the external site."""
    random = np.random.default_rng(list((name + site).encode()))
    is_marked = random.random(16) < (0.2 if (name, site) == ("tool", "east") else 0.4 + 0.5 * IS_ILL)
    sizes = is_marked * 1.5 ** random.integers(0, 6 + 3 * IS_ILL)
    return np.where(is_marked, IS_ILL * random.uniform(0.5, 1, 16), np.where(IS_ILL, 0, np.nan)), sizes


def stored(parent, name, cases):
    """Store a run with an external site, or an evaluation of masks. Each has scored the first `cases` of each site."""
    is_tool = name == "tool"
    external = list(cases) if is_tool else ["east"]
    fields = a_plan(["cyst"]).model_dump(by_alias=True)
    fields["sites"] = sorted(cases)
    fields["evaluation"]["externalSites"] = sorted(external)
    fields["data"]["testFraction"] = None if is_tool else 0.2
    if is_tool:
        fields["model"]["network"] = {"name": GIVEN_MASKS, "args": {"folder": "masks"}}
        fields["rounds"]["count"] = 0
    plan = Plan.model_validate(fields)
    smallest = {} if is_tool else {"cyst": SMALLEST[name]}
    result = runs.result(
        sites=tuple(SiteResult(name=site, is_external=site in external) for site in cases),
        segmentation=Segmentation(regions=("cyst",), smallest_sizes=smallest),
        network=Network(masks="masks" if is_tool else ""),
    )
    folder = Folder(parent / name)
    folder.make()
    runs.write(folder.out, result)
    folder.plan.write_bytes(plan.canonical())
    folder.attempt.write_text(json.dumps({"attempt": 1, "data": {site: str(parent / site) for site in cases}}))
    for site, count in cases.items():
        names = [f"{site}{number}" for number in range(count)]
        dice, sizes, drawn = (each[:count].tolist() for each in (*answers(name, site), IS_ILL))
        values = {"dice": dice, "dice_cyst": dice}
        scores = CaseScores(names, names, values, drawn={"cyst": drawn}, sizes={"cyst": sizes})
        evaluated = SimpleNamespace(scores=scores, metrics=fedward.Scores(scores), evaluate_s=0)
        model = pb.ModelRef(digest=bytes.fromhex(result.model.digest))
        Evaluations(folder.trainer(site), plan).summarise(model, evaluated, is_test=True)
    return Trained(folder.out, result, name)


def check_screening(path, site, count):
    rows = {row["training"]: row for row in read_csv(path)}
    assert rows.keys() == SMALLEST.keys()
    for name, row in rows.items():
        is_ill, sizes = IS_ILL[:count], answers(name, site)[1][:count]
        is_positive = sizes > SMALLEST[name]
        shown = [float(row[column]) for column in ("AUC of the marked size", "sensitivity", "specificity")]
        sides = [recall_score(is_ill, is_positive, pos_label=side) for side in (True, False)]
        assert shown == pytest.approx([roc_auc_score(is_ill, sizes), *sides], abs=6e-4)


@pytest.mark.parametrize(
    ("order", "of_tool"),
    [
        (("run", "tool"), {"north": 12, "east": 12}),
        (("tool", "run"), {"north": 12, "east": 12}),
        (("run", "tool"), {"north": 16}),
    ],
)
def test_a_tool_is_compared_on_the_runs_test_patients_and_apart_at_its_external_site(tmp_path, order, of_tool):
    cases = {"run": {"north": 12, "east": 12}, "tool": of_tool}

    RunComparison([stored(tmp_path, name, cases[name]).folder for name in order]).write(tmp_path)

    files = tmp_path / "comparison-files"
    splits = {split: site for split, site in SITES.items() if site in of_tool}
    overall = {row["split"]: row for row in read_csv(files / "all-scores.csv") if row["metric"] == "Dice"}
    assert overall.keys() == splits.keys()
    for split, site in splits.items():
        expected = {name: answers(name, site)[0][:12][IS_ILL[:12]].mean() for name in order}
        (of_site,) = read_csv(files / f"{split}-dice-by-site.csv")
        exact = [row for row in read_csv(tmp_path / "comparison.csv") if (row["split"], row["site"]) == (split, "")]
        tables = [
            {name: overall[split][name] for name in order},
            {name: of_site[name] for name in order},
            {row["run"]: row["value"] for row in read_csv(files / f"{split}-dice.csv")},
            {row["training"]: row["Dice"] for row in read_csv(files / f"{split}-paired.csv")},
            {row["run"]: row["value"] for row in exact if (row["metric"], row["label"]) == ("dice_present", "")},
        ]
        for table in tables:
            assert {name: float(value) for name, value in table.items()} == pytest.approx(expected, abs=6e-4)
        check_screening(files / f"{split}-screening.csv", site, 12)


def test_the_page_of_compared_trainings_has_their_screening_figures(tmp_path):
    compared = [stored(tmp_path, name, {"north": 12, "east": 12}) for name in SMALLEST]

    write_comparison(tmp_path, PairedScores(compared, "run"), {}, warnings=[])

    check_screening(tmp_path / "comparison-files/test-screening.csv", "north", 12)


def test_runs_with_other_labels_are_not_compared_on_any_finding():
    def result(*regions):
        labels = ("any finding", *regions)
        scores = tuple(Score(split="test", metric="scan_auc", label=label, value=0.8) for label in labels)
        return runs.result(segmentation=Segmentation(regions=regions), scores=scores)

    (table,) = screening_tables({"a": result("cyst", "stone"), "b": result("cyst", "tumour")}, "test", "training")

    assert [row[:2] for row in table.rows] == [["a", "cyst"], ["b", "cyst"]]
