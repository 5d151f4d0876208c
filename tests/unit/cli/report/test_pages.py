"""Every page, as Chromium shows it on a laptop and on a phone."""

import re
import stat
from functools import partial

import numpy as np
import pytest
from PIL import Image
from tests.browser import CHROMIUM, LAPTOP, PHONE, open_tab
from tests.unit.cli import runs
from tests.unit.cli.invoking import data
from tests.unit.cli.privacy.review_subjects import JOB, script, subject
from tests.unit.cli.report.pages import add_example
from tests.unit.cli.report.scored_runs import ended, per_case
from tests.unit.imaging.classification.factories import classifier_plan, write_pictures
from tests.unit.imaging.survey.sites import site
from tests.unit.node.trainer.program_agent import create_model
from tests.unit.operator.site.conftest import plan_for
from typer.testing import CliRunner

from fedward_cli.main import app
from fedward_cli.prediction.classification_page import HeatMapsPage
from fedward_cli.prediction.page import OutlinesPage
from fedward_cli.records import BASELINES, Problem, write_record
from fedward_cli.report import label_check, write_report
from fedward_cli.report.comparison import RunComparison
from fedward_cli.study.pages import as_html
from fedward_cli.study.review import review
from fedward_imaging.datasets.checking import Images
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.io.grids import Grid
from fedward_imaging.outlines import as_jpeg, colour
from fedward_node.gateway.audit_log.audit import AuditLog
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.label_check.findings import CaseFinding, Findings, Picture
from fedward_protocol.plan import LabelValue, Study

LONG = "universitaetsklinikum" * 3
"""A name as long as Kubernetes allows, at which no line can break."""


@pytest.fixture(scope="module")
def tab(tmp_path_factory):
    if CHROMIUM is None:
        pytest.skip("needs Chromium: apt-get install chromium")
    with open_tab(tmp_path_factory.mktemp("profile")) as opened:
        yield opened


def report(folder, last_site=LONG):
    names = (*(f"hospital-{number}" for number in range(12)), last_site)
    problem = Problem(reason="CaseUnreadable", site=last_site, round=2)
    runs.write(folder, runs.result(names, problems=(problem,)), runs.records(names))
    write_record(folder / BASELINES, runs.baselines(names))
    add_example(folder, last_site)
    return write_report(folder)


def comparison(folder):
    return RunComparison([runs.write(folder / name, runs.result()) for name in ("short", LONG)]).write(folder)


def labels(folder, highest_doubt=0.9, first_note="The mask is mirrored."):
    plan = plan_for()
    pictures = (Picture(jpeg=as_jpeg(Image.new("L", (512, 300))), caption="CT"),) * 3
    cases = [
        CaseFinding(case=name, patient=LONG, split="training", doubt=doubt, note=note, pictures=pictures)
        for name, doubt, note in ((LONG, highest_doubt, first_note), ("ordinary", 0.1, ""))
    ]
    findings = Findings(plan_digest=plan.digest().hex(), round=3, evidence=Evidence(), cases=cases)
    (folder / "findings.json").write_text(findings.model_dump_json())
    return label_check.write_page(folder / "findings.json", plan, LONG, folder)


def data_check(folder):
    (folder / "empty").mkdir()
    sites = (site(folder / "north"), site(folder / LONG, [LONG], spacing=(1, 1, 5)), folder / "empty")
    data("check", *sites, "--html", folder / "check.html", "--html-cases", 2)
    return folder / "check.html"


def job_review(folder):
    plan = plan_for(study=Study(title=LONG), model=script(**{"long.py": LONG * 5}))
    (folder / "review.html").write_text(as_html([review(subject(plan, digest="a" * 64))]), encoding="utf-8")
    return folder / "review.html"


def audit(folder):
    with AuditLog(folder / "log", {"site": "north"}) as log:
        log.append("approved", JOB | {"by": LONG, "study": {"title": LONG}})
        log.append("update", JOB | {"round": 1, "digest": "a", "nbytes": 100, "metrics": {"dice": [1, 2]}})
    CliRunner().invoke(app, ["audit", "export", f"--from={folder}/log", f"--out={folder}/out"], catch_exceptions=False)
    return folder / "out/summary.html"


def outlines(folder, scans=10, drawn=None):
    """The confidence rises with a scan's number, but the last one has a note. `drawn` collects those that are drawn."""
    from fedward_imaging.segmentation.prediction.predictor import Prediction, RegionSize

    scan = Images(np.random.default_rng(0).random((1, 64, 64, 1), np.float32), np.eye(4), Grid((1, 1, 1), np.eye(4)))
    mask = np.pad(np.ones((20, 20, 1), bool), ((22, 22), (22, 22), (0, 0)))
    drawn = set() if drawn is None else drawn

    def mask_of(number):
        drawn.add(number)
        return mask

    page = OutlinesPage(["image"], ["cyst", "lesion"])
    for number in range(scans):
        size = RegionSize(LabelValue(region="lesion", value=1), 400, None, 400, number / scans)
        notes = [LONG] if number == scans - 1 else []
        page.add(f"scan{number}", Prediction(mask, None, [size], notes, {"lesion": partial(mask_of, number)}, scan))
    page.add_failure(LONG, "it is cut off")
    page.write(folder / "outlines.html", {"files": LONG}, [LONG], [LONG], is_synthetic=False)
    return folder / "outlines.html"


def heat_maps(folder):
    from fedward_imaging.classification.predictor import Predictor

    plan = classifier_plan(({"name": "finding", "classes": ["no", "yes" * 20]},), args={"trained_blocks": 1})
    predictor = Predictor(plan, create_model(plan, folder), {})
    page = HeatMapsPage(predictor, plan.data, {})
    write_pictures(folder / "scans", 0, 2)
    for case in find_scans([folder / "scans/images"], ["image"]):
        page.add(LONG, predictor.predict(case))
    page.add_failure(LONG, "it is cut off")
    page.write(folder / "heat-maps.html", {"files": LONG}, [LONG], [LONG], is_synthetic=False)
    return folder / "heat-maps.html"


PREDICTIONS = [pytest.param(each, marks=pytest.mark.torch) for each in (outlines, heat_maps)]


@pytest.mark.parametrize("write", [report, comparison, labels, data_check, job_review, audit, *PREDICTIONS])
def test_a_page_has_no_error_loads_nothing_and_fits_the_screen(write, tab, tmp_path):
    page = write(tmp_path)
    assert tab.faults(page, LAPTOP) == {}
    assert tab.faults(page, PHONE) == {}


def test_each_kind_of_fault_is_noticed(tab, tmp_path):
    page = tmp_path / "faulty.html"
    page.write_text('<!doctype html><img src="gone.png"><a href="#gone">a</a><details><p style="width: 500px">wide')
    assert tab.faults(page, PHONE).keys() == {"overflow", "broken pictures", "broken links", "requests", "errors"}


def test_the_first_screen_has_the_score_13_hospitals_the_curve_and_the_gravest_finding(tab, tmp_path):
    tab.open(report(tmp_path, "north"), LAPTOP)
    for part in (".score", "tbody tr:nth-child(13)", ".chart", "[data-finding]"):
        assert 0 < tab.evaluate(f"document.querySelector('{part}').getBoundingClientRect().bottom") < LAPTOP[1]


def test_the_table_of_hospitals_has_room_for_the_intervals_of_their_gains(tab, tmp_path):
    scores = per_case([-0.2, 0.1, 0.2, -0.1, 0.1, 0.0], dice=[0.7, 0.8, 0.9, 0.6, 0.5, 0.7])
    sites = ("north", "south")
    result = ended(tmp_path, {}, dict.fromkeys(sites, scores), evaluation={"trainAlone": True})
    folder = runs.write(tmp_path / "with-curve", runs.result(sites, scores=result.scores), runs.records(sites))
    tab.open(write_report(folder), LAPTOP)
    table = "document.querySelector('.overview .scroll')"
    assert tab.evaluate(f"{table}.scrollWidth - {table}.clientWidth") == 0
    assert tab.evaluate("document.querySelector('.overview .chart').offsetTop") < tab.evaluate(f"{table}.offsetTop")


def test_unremarkable_labels_are_folded_away(tab, tmp_path):
    page = labels(tmp_path)
    tab.open(page, LAPTOP)
    shown = tab.evaluate("document.body.innerText")
    assert ("mirrored" in shown, "ordinary" in shown, "ordinary" in page.read_text("utf-8")) == (True, False, True)


@pytest.mark.parametrize(("doubt", "tone"), [(0.3, "good"), (0.95, "neutral")])
def test_the_page_of_labels_does_not_vouch_for_a_label_that_the_model_is_unsure_of(tmp_path, doubt, tone):
    assert f'class="verdict {tone}"' in labels(tmp_path, doubt, first_note="").read_text("utf-8")


@pytest.mark.parametrize(("doubt", "is_warning"), [(0.3, False), (0.9, True)])
def test_the_page_of_labels_warns_only_of_a_firm_contradiction(tmp_path, doubt, is_warning):
    page = labels(tmp_path, doubt).read_text("utf-8")
    assert "mirrored" in page
    assert ('class="verdict warning"' in page) == is_warning


@pytest.mark.torch
def test_a_predicted_region_has_the_colour_of_its_position_in_the_model(tmp_path):
    shown = re.findall(r"rgb\((\d+), ?(\d+), ?(\d+)\)", outlines(tmp_path, scans=1).read_text("utf-8"))
    assert [tuple(map(int, each)) for each in shown] == [colour(1)]


@pytest.mark.torch
def test_of_1000_predictions_the_page_has_the_most_doubtful_and_stays_small_and_private(tmp_path):
    drawn = set()
    page = outlines(tmp_path, scans=1000, drawn=drawn)
    assert drawn == {*range(48), 999}
    assert list(map(int, re.findall(r"<h3>scan(\d+)", page.read_text("utf-8")))) == [999, *range(47)]
    assert page.stat().st_size < 8e6
    assert stat.S_IMODE(page.stat().st_mode) == 0o600


def test_findings_come_before_empty_masks_unless_the_region_is_expected(tmp_path):
    from fedward_imaging.segmentation.prediction.predictor import Prediction, RegionSize

    scan = Images(np.random.default_rng(0).random((1, 8, 8, 1), np.float32), np.eye(4), Grid((1, 1, 1), np.eye(4)))
    page = OutlinesPage(["image"], ["lesion"])

    def add(name, mask, notes=(), **fields):
        size = RegionSize(LabelValue(region="lesion", value=1), mask.sum(), None, mask.sum(), 0.9 * mask.any())
        page.add(name, Prediction(mask, None, [size], list(notes), {"lesion": lambda: mask}, scan, **fields))

    empty = np.zeros((8, 8, 1), bool)
    for number in range(60):
        add(f"healthy{number}", empty, ["the scan is unusual"])
    add("with-finding", ~empty)
    add("without-organ", empty, ["the model found nothing"], lacks_expected=True)
    page.write(tmp_path / "outlines.html", {}, [], [], is_synthetic=False)

    text = (tmp_path / "outlines.html").read_text()
    assert text.index("without-organ") < text.index("with-finding") < text.index("healthy0")
