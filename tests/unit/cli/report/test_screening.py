"""What the outputs of a run say about a segmentation's answers for whole scans."""

from tests.unit.cli.report.scored_runs import ended, per_case, read_csv, texts

from fedward_protocol.scores.marked_sizes import summarise_sizes
from fedward_protocol.scores.summaries import Summaries

SEGMENTATION = {
    "model": {"network": {}},
    "data": {"dataset": "scans", "testFraction": 0.2, "regions": {"cyst": ["cyst"]}},
}


def scans(ill, healthy):
    report = per_case(dice=[0.5 + scan / 100 for scan in range(len(ill))])
    sizes = [*ill, *healthy]
    drawn = [scan < len(ill) for scan in range(len(sizes))]
    marked = summarise_sizes({"cyst": sizes}, {"cyst": drawn}, range(len(sizes)), {})
    report["summaries"].MergeFrom(Summaries(marked_sizes=marked).message())
    return report


def test_every_output_has_the_figures_and_names_a_site_without_them(tmp_path):
    tests = {"north": scans([0, 3, 4, 5, 6], [0] * 7 + [3.5]), "south": per_case(dice=[0.5, 0.6])}

    ended(tmp_path, {}, tests, **SEGMENTATION)

    for text in texts(tmp_path):
        assert "0.863" in text  # 34.5 of 40 pairs
        assert "4 of 5" in text
        assert "7 of 8" in text
        assert "Scans of south are left out" in text
    assert {row["metric"] for row in read_csv(tmp_path / "tables/scores.csv")} >= {"scan_auc", "scan_specificity"}
    assert ("5.0", "0.4") in {(row["threshold"], row["sensitivity"]) for row in read_csv(tmp_path / "tables/roc.csv")}


def test_a_study_without_healthy_patients_has_no_such_section(tmp_path):
    ended(tmp_path, {}, {"north": scans([3, 4, 5], [])}, **SEGMENTATION)
    assert not any("marked size" in text for text in texts(tmp_path))
