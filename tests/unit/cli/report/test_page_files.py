"""Each table and chart of a page is also a file."""

import csv
import re
from xml.etree import ElementTree

import numpy as np
import pytest
from bs4 import BeautifulSoup
from tests.unit.cli import runs
from tests.unit.cli.report.pages import add_example

from fedward_cli.records import Score, SiteResult
from fedward_cli.records.scores import RocCurve
from fedward_cli.report import write_report
from fedward_cli.report.charts import Forest
from fedward_cli.report.csv_files import csv_content
from fedward_cli.report.page_files import PageFiles
from fedward_cli.report.table import Table
from fedward_cli.report.wording import figure

SVG = "{http://www.w3.org/2000/svg}"
SITES = ("1-2", "007", "1e5", "north")
POINTS = ((1, 0, 1), (0.6, 0.5, 0.9), (0.3, 0.8, 0.6), (0, 1, 0))


@pytest.fixture(scope="module")
def out(tmp_path_factory):
    out = tmp_path_factory.mktemp("run")
    common = {"split": "validation", "metric": "auc", "statistic": "pooled", "cases": 30}
    scores = [Score(value=0.75, low=0.6, high=0.9, **common)]
    for site, value in zip(SITES, (0.6, 0.7, 0.8, 0.9), strict=True):
        scores.append(Score(site=site, value=value, low=value - 0.1, high=value + 0.05, **common))
    roc = (RocCurve(split="validation", points=POINTS),)
    runs.write(out, runs.result(SITES, scores=tuple(scores), roc=roc), runs.records(SITES))
    add_example(out, "007")
    write_report(out)
    return out


def drawing(out, pattern):
    (path,) = (out / "report-files").glob(pattern)
    return ElementTree.parse(path).getroot()


def rows_of(path):
    return list(csv.reader(path.read_text("utf-8-sig").splitlines()))


def numbers_in(cells):
    return sorted(float(number) for cell in cells for number in re.findall(r"(?<![\w.])\d+\.\d{3}\b", cell))


def test_each_table_has_a_file_with_its_scores(out):
    page = BeautifulSoup((out / "report.html").read_text("utf-8"), "html.parser")
    shown = [numbers_in(cell.text for cell in table.select("td")) for table in page.select("main > section table")]
    written = [numbers_in(cell for row in rows_of(path) for cell in row) for path in out.glob("report-files/*.csv")]
    assert len(shown) > 3
    assert sorted(written) == sorted(shown)


def test_a_score_and_the_limits_of_its_interval_are_numbers_in_columns_of_their_own(out):
    header, *rows = rows_of(out / "report-files/validation-results-by-hospital.csv")
    assert header == ["site", "scored on", "scored on, note", "AUC", "AUC, low", "AUC, high"]
    assert rows[-1] == ["north", "30", "cases", "0.900", "0.800", "0.950"]


def test_a_negative_number_gets_no_apostrophe_and_an_unknown_one_is_empty():
    gain = Score(split="test", metric="dice", statistic="gain", value=-0.25, low=-0.5, high=0.125, error_bound=0.1)
    table = Table(["site", "gain (95% CI)"], [["-1", figure(gain)], ["=2", figure(None)], ["3.0", "withheld"]])
    assert csv_content(*table.for_spreadsheet()).decode().splitlines() == [
        'site,gain,"gain, low","gain, high","gain, note"',
        "'-1,-0.250,-0.500,0.125,approximate",
        "'=2,,,,",
        "'3.0,,,,withheld",
    ]


@pytest.mark.parametrize(
    ("other", "is_held_out_set", "has_validation"),
    [("test", False, False), ("external", True, False), ("external", False, True)],
)
def test_the_validation_has_tables_only_if_the_training_data_have_no_test(
    tmp_path, other, is_held_out_set, has_validation
):
    sites = (SiteResult(name="north"), SiteResult(name="east", is_external=True, is_held_out_set=is_held_out_set))
    common = {"metric": "auc", "statistic": "pooled", "cases": 30, "value": 0.75}
    owners = {"validation": "north", other: "north" if other == "test" else "east"}
    scores = [Score(split=split, site=site, **common) for split, owner in owners.items() for site in ("", owner)]
    roc = tuple(RocCurve(split=split, points=POINTS) for split in owners)
    write_report(runs.write(tmp_path, runs.result(sites=sites, scores=tuple(scores), roc=roc)))

    assert len(list(tmp_path.glob("report-files/validation-r*"))) == 2 * has_validation
    assert len(list(tmp_path.glob("report-files/*roc-curve*"))) == 1 + has_validation
    assert "validation" in {row[0] for row in rows_of(tmp_path / "tables/scores.csv")}


def test_names_stay_text_and_numbers_stay_numbers(out):
    _, *rows = rows_of(out / "report-files/what-left-each-hospital.csv")
    assert [row[:2] for row in rows] == [["'1-2", "20"], ["'007", "19"], ["'1e5", "18"], ["north", "17"]]


def test_each_chart_has_a_file_that_needs_no_style_sheet(out):
    page = BeautifulSoup((out / "report.html").read_text("utf-8"), "html.parser")
    files = list(out.glob("report-files/*.svg"))
    assert len(files) == len(page.select("figure:has(svg), main > section table:has(svg)")) > 3
    for path in files:
        root = ElementTree.parse(path).getroot()
        assert {each.tag.removeprefix(SVG) for each in root.iter()} <= {
            "svg",
            "title",
            "rect",
            "g",
            "path",
            "circle",
            "text",
        }
        assert all("stroke" in each.attrib and "class" not in each.attrib for each in root.iter(f"{SVG}path"))


def test_a_roc_curve_has_its_points_axes_and_area(out):
    root = drawing(out, "*-roc-*.svg")
    (curve,) = (each for each in root.iter(f"{SVG}path") if each.find(f"{SVG}title") is not None)
    drawn = np.array(re.findall(r"[\d.]+", curve.get("d")), float).reshape(-1, 2) / 100
    assert drawn == pytest.approx(np.array([(1 - cleared, 1 - found) for _, found, cleared in POINTS]))
    assert {"sensitivity", "1 − specificity", "AUC 0.750"} <= {each.text for each in root.iter(f"{SVG}text")}


def test_a_forest_plot_places_each_hospitals_score_on_its_axis(out):
    root = drawing(out, "*-results-by-hospital.svg")
    texts = {each.text: float(each.get("x")) for each in root.iter(f"{SVG}text")}
    places = [float(each.get("cx")) for each in root.iter(f"{SVG}circle")]
    values = np.interp(places, [texts["0.5"], texts["1"]], [0.5, 1])
    assert set(SITES) <= texts.keys()
    assert sorted(values) == pytest.approx([0.6, 0.7, 0.8, 0.9], abs=1e-3)


def test_a_learning_curves_legend_has_the_colour_of_each_line(out):
    root = drawing(out, "*-by-round-*.svg")
    lines = {each.findtext(f"{SVG}title"): each.get("stroke") for each in root.iter(f"{SVG}path")}
    legend = {each.text.rpartition(" ")[0]: each.get("fill") for each in root.iter(f"{SVG}text")}
    assert len({lines[site] for site in SITES}) == len(SITES)
    assert [legend[site] for site in SITES] == [lines[site] for site in SITES]


def test_the_files_of_an_earlier_report_do_not_stay(tmp_path):
    runs.write(tmp_path, runs.result(), runs.records())
    write_report(tmp_path)
    assert list(tmp_path.glob("report-files/*-by-round-*.svg"))
    runs.write(tmp_path, runs.result(), [])
    write_report(tmp_path)
    assert not list(tmp_path.glob("report-files/*-by-round-*.svg"))


def test_a_users_text_stays_text_in_the_files_and_out_of_their_paths():
    name = "=SUM(A1) <b>Zürich & 東京\x07 ../.."
    files = PageFiles()

    files.add_table(name, Table([name], [[name]]), Forest("0", "1", [None], None), name)

    assert files.contents.keys() == {"sum-a1-b-z-rich.csv", "sum-a1-b-z-rich.svg"}
    assert files.contents["sum-a1-b-z-rich.csv"].decode("utf-8-sig").splitlines() == [f"'{name}"] * 2
    assert name.replace("\x07", "\\x07") in ElementTree.fromstring(files.contents["sum-a1-b-z-rich.svg"]).itertext()
