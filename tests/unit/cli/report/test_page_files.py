"""Each table and chart of a page is also a file."""

import csv
import html
import re
from xml.etree import ElementTree

import numpy as np
import pytest
from bs4 import BeautifulSoup
from tests.unit.cli import runs
from tests.unit.cli.report.pages import add_example

from fedward_cli.records import Score
from fedward_cli.records.scores import RocCurve
from fedward_cli.report import write_report
from fedward_cli.report.page_files import write_page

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


def test_each_table_has_a_file_with_its_cells(out):
    shown = []
    for table in BeautifulSoup((out / "report.html").read_text("utf-8"), "html.parser").select("table"):
        rows = [row.select("th:not(.forest), td:not(.forest)") for row in table.select("tr")]
        shown.append([[" ".join(cell.text.split()) for cell in row] for row in rows])
    written = [
        [[cell.removeprefix("'") for cell in row] for row in rows_of(path)] for path in out.glob("report-files/*.csv")
    ]
    assert len(shown) > 3
    assert sorted(written) == sorted(shown)


def test_names_stay_text_and_numbers_stay_numbers(out):
    _, *rows = rows_of(out / "report-files/what-left-each-hospital.csv")
    assert [row[:2] for row in rows] == [["'1-2", "20"], ["'007", "19"], ["'1e5", "18"], ["north", "17"]]


def test_each_chart_has_a_file_that_needs_no_style_sheet(out):
    page = BeautifulSoup((out / "report.html").read_text("utf-8"), "html.parser")
    files = list(out.glob("report-files/*.svg"))
    assert len(files) == len(page.select("figure:has(svg), table:has(svg)")) > 3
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
    root = drawing(out, "roc-*.svg")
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


def test_a_users_text_stays_text_in_the_files_and_out_of_their_paths(out, tmp_path):
    name = "=SUM(A1) <b>Zürich & 東京\x07 ../.."
    page = (out / "report.html").read_text("utf-8").replace("north", html.escape(name))
    write_page(tmp_path / "report.html", page.replace("Results by hospital", html.escape(name)))
    (table,) = tmp_path.glob("report-files/validation-results-sum-a1-b-z-rich.csv")
    assert f"'{name}" in [row[0] for row in rows_of(table)]
    assert name.replace("\x07", "\\x07") in drawing(tmp_path, f"{table.stem}.svg").itertext()


def test_the_scores_of_single_patients_get_no_file(tmp_path):
    write_page(tmp_path / "page.html", '<html><table class="dots"><tr><th>case 1</th></tr></table></html>')
    assert not (tmp_path / "page-files").exists()
