"""The report of a run, as a browser would read it."""

import base64
import csv
import io
from datetime import timedelta

import numpy as np
import pytest
from PIL import Image
from tests.unit.cli import runs, tracked
from tests.unit.cli.report.pages import Page, add_example
from tests.unit.cli.report.summaries import achievements

from fedward_cli import api
from fedward_cli.records import (
    BASELINES,
    BaselineRun,
    Baselines,
    Mean,
    ModelRecord,
    Network,
    PrivacyLoss,
    Problem,
    Release,
    SiteResult,
    write_record,
)
from fedward_cli.report import write_report
from fedward_cli.report.content import Report
from fedward_cli.report.data import compare, curves, mean_curve
from fedward_cli.report.missing_channels import missing_channels
from fedward_cli.runs import Run
from fedward_cli.terminal.summary import problems

HOSTILE = "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>{{ 7*7 }}"


def test_a_complete_run_has_every_section_and_needs_no_network(tmp_path):
    out = runs.write(tmp_path, runs.result(), runs.records())
    write_record(out / BASELINES, runs.baselines())
    add_example(out, "north")
    page = Page(out)
    headings = ("Example cases", "Results by hospital", "Compared with training alone", "Time", "What left")
    positions = [page.text.index(heading) for heading in (*headings, "Provenance")]
    assert positions == sorted(positions)
    assert "4 hospitals trained one SegResNet in 6 rounds (0:03:20)." in page.text
    assert "case 1, Dice 0.25" in page.text
    assert not {"script", "link", "iframe", "object", "form", "base"} & {tag for tag, _ in page.elements}
    addresses = [given[name] for _, given in page.elements for name in ("src", "href") if name in given]
    addresses = [address for address in addresses if not address.startswith("#")]
    assert len(addresses) == 3
    assert all(address and address.startswith("data:image/jpeg;base64,") for address in addresses)
    assert "://" not in page.source


def test_names_are_escaped(tmp_path):
    problem = Problem(reason=HOSTILE, detail=HOSTILE, site=HOSTILE, round=1)
    run = runs.result((HOSTILE, "north"), name=HOSTILE, software=HOSTILE, problems=(problem,), failure=problem)
    metrics = {HOSTILE: run.sites[0].metrics["dice"]}
    run = run.model_copy(update={"sites": tuple(s.model_copy(update={"metrics": metrics}) for s in run.sites)})
    lines = runs.records(("north",), release=Release(filters=(HOSTILE,)))
    page = Page(runs.write(tmp_path, run, [line.model_copy(update={"metrics": metrics}) for line in lines]))
    assert not any(tag == "script" or name.startswith("on") for tag, given in page.elements for name in given)
    assert not [given for tag, given in page.elements if tag == "img"]
    assert page.text.count("<script>alert(1)</script>") > 8


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"sites": (), "model": None, "network": None, "rounds_done": 0}, "0 hospitals trained one model"),
        ({"state": "Stopped", "rounds_done": 2, "finished_at": None}, "have trained one SegResNet for 2 of 6 rounds"),
        (
            {"ended_early": "training ended after round 6 of 9: log_loss did not improve"},
            "(0:03:20). Training ended after round 6 of 9: log_loss did not improve. No scan left a hospital.",
        ),
        ({"rounds_planned": 0, "rounds_done": 0}, "4 hospitals evaluated one SegResNet."),
        (
            {"state": "Failed", "failure": Problem(reason="QuorumLost", detail="2 of 4 sites are left", round=3)},
            "The job failed in round 3: too few sites are left to reach the quorum: 2 of 4 sites are left.",
        ),
    ],
)
def test_the_first_sentence_has_the_state_of_the_run(tmp_path, changes, expected):
    assert expected in Page(runs.write(tmp_path, runs.result(**changes), runs.records(rounds=2))).text


def test_a_report_of_many_hospitals_is_readable_and_small(tmp_path):
    names = tuple(f"hospital-{number:02}" for number in range(71))
    missed = tuple(Problem(reason="RoundClosed", site=names[n % 71], round=n) for n in range(1, 300))
    result = runs.result(names, 300, problems=missed, sites=runs.site_results(names, 296))
    page = Page(runs.write(tmp_path, result, runs.records(names, 300)))
    assert len(page.source) < 3_000_000
    assert page.text.count("RoundClosed") == 1
    assert "and 65 more: These sites trained in only 296 of 300 rounds" in page.text


@pytest.mark.parametrize("count", [2, 13])
def test_the_legend_shows_the_round_of_the_final_model(count, tmp_path):
    names = tuple(f"site-{number:02}" for number in range(count))
    result = runs.result(names, model=ModelRecord(round=2, digest="cd" * 32))
    scores = {name: runs.skill(index, 2, count) for index, name in enumerate(names)}
    best, worst = max(scores, key=scores.get), min(scores, key=scores.get)
    legend = f"Round 2 (final model): {best} {scores[best]:.2f} {worst} {scores[worst]:.2f}"
    text = Page(runs.write(tmp_path, result, runs.records(names))).text
    assert f"{legend} overall {np.mean(list(scores.values())):.2f}" in text


def test_what_was_not_measured_is_left_out(tmp_path):
    trained = Network(name="UNet", patient_privacy="ε = 8, δ = 1e-05")
    result = runs.result(network=trained, finished_at=runs.STARTED + timedelta(minutes=33))
    lines = [each if each.evaluated_round == 6 else each.model_copy(update={"metrics": {}}) for each in runs.records()]
    page = Page(runs.write(tmp_path, result, lines))
    assert not {"chart", "bar"} & {given.get("class") for _, given in page.elements}
    assert "size filters guarantee" in page.text


def test_report_table_and_python_have_the_overall_curves(tmp_path):
    lines = [
        tracked.part(number, site, dice * number)
        for number in (1, 2)
        for site, dice in (("north", 0.1), ("south", 0.3))
    ]
    out = runs.write(tmp_path, runs.result(tracked.SITES, rounds=2), lines)
    dice = {0: pytest.approx((0.1 + 3 * 0.3) / 4), 1: pytest.approx((0.2 + 3 * 0.6) / 4)}
    loss = (30 * 0.4 + 10 * 0.8) / 40

    text = Page(out).text

    assert "Training loss" in text
    assert f"north 0.40 south 0.80 overall {loss:.2f}" in text
    rows = list(csv.DictReader((out / "tables/rounds.csv").read_text().splitlines()))
    assert {row["site"] for row in rows} == {each["site"] for each in api.open_run(out).history()} == {*tracked.SITES}
    assert {int(row["round"]): float(row["overall"]) for row in rows if row["metric"] == "dice"} == dice
    assert [float(row["overall"]) for row in rows if row["metric"] == "loss"] == pytest.approx([loss] * 4)
    assert {each["round"]: each["value"] for each in api.open_run(out).history(overall=True)} == dice


def test_epsilon_is_rated(tmp_path):
    sites = (
        *runs.site_results(("vain",), 6, spent_epsilon=1.2e6, update_loss=PrivacyLoss(epsilon=1.2e6, delta=1e-5)),
        *runs.site_results(("sound",), 6, spent_epsilon=1.93, update_loss=PrivacyLoss(epsilon=1.93, delta=1e-5)),
        *runs.site_results(("silent",), 0, nbytes_up=0),
    )
    text = Page(runs.write(tmp_path, runs.result(sites=sites))).text
    assert "ε is too large to protect anyone" in text
    assert "1.9 Differential privacy of the whole dataset, ε = 1.93, δ = 1e-05" in text
    assert "No update left this" in text


def test_an_epsilon_that_does_not_cover_all_updates_is_no_guarantee(tmp_path):
    sites = runs.site_results(runs.SITES, 6, spent_epsilon=1.93, delta=1e-5, update_loss=None)
    assert "Differential privacy of the whole dataset" not in Page(runs.write(tmp_path, runs.result(sites=sites))).text


def test_privacy_of_patients_and_masked_updates_are_shown(tmp_path):
    trained = Network(name="UNet", is_secure=True, patient_privacy="ε = 8, δ = 1e-05")
    text = Page(runs.write(tmp_path, runs.result(network=trained))).text
    assert "Differential privacy of each training patient, ε = 8, δ = 1e-05 (more for a changed diagnosis)." in text
    assert "the hub could read only their sum" in text


@pytest.mark.parametrize("damage", ["truncated", "pickled", "wrong shape"])
def test_a_damaged_example_is_left_out(tmp_path, damage):
    out = runs.write(tmp_path, runs.result())
    add_example(out, "good")
    changes = {"pickled": {"labels": np.array([{}], dtype=object)}, "wrong shape": {"truth_0": np.zeros((1, 8, 8))}}
    add_example(out, "bad", **changes.get(damage, {}))
    if damage == "truncated":
        (out / "examples" / "bad.npz").write_bytes(b"PK\x03\x04")
    page = Page(out)
    assert sum(tag == "img" for tag, _ in page.elements) == 3


def test_means_weight_hospitals_equally():
    one, other = runs.records(("big", "small"), rounds=1)[:2]
    lines = [
        one.model_copy(update={"metrics": runs.metrics(0.8, cases=100)}),
        other.model_copy(update={"metrics": runs.metrics(0.4, cases=2)}),
    ]
    assert mean_curve(curves(lines, "dice")) == {0: pytest.approx(0.6)}


def test_arms_are_compared_on_the_hospitals_that_have_all_of_them():
    base = runs.baselines()
    missing = base.model_copy(update={"local": {site: run for site, run in base.local.items() if site != "north"}})
    mean = compare(runs.result(), missing, "dice")[0]
    assert mean.federated == pytest.approx(sum(runs.skill(index, 6, 4) for index in (1, 2, 3)) / 3)
    assert (mean.local, mean.central) == (pytest.approx(0.5), pytest.approx(0.75))


@pytest.mark.parametrize(("selected", "expected"), [(3, "all three scores are optimistic"), (None, "favours it")])
def test_the_report_says_how_the_baselines_were_selected(tmp_path, selected, expected):
    run = BaselineRun(sites={"north": runs.metrics(0.5)}, round=selected)
    out = runs.write(tmp_path, runs.result())
    write_record(out / BASELINES, Baselines(local={"north": run}, central=run))
    assert expected in Page(out).text


def test_each_of_117_labels_has_its_score_or_a_reason(tmp_path):
    regions = [f"organ_{number}" for number in range(117)]
    north = {f"dice_{region}": Mean(sum=2.4, count=3) for region in regions[:-1]}
    south = {"dice_organ_0": Mean(sum=0.4, count=1), "hd95_organ_0": Mean(sum=7, count=1)}
    sites = [SiteResult(name="north", metrics=north), SiteResult(name="south", metrics=south)]
    result = runs.result(sites=sites, segmentation={"regions": regions})

    page = Page(runs.write(tmp_path, result)).text
    summary = " ".join(" ".join([*achievements(result, tmp_path), *problems(Report.of(Run(tmp_path, result)))]).split())

    assert "organ_0 4 cases 0.600, mean of sites 7.00, without north 0.800 0.400" in page
    assert "organ_115 3 cases 0.800, without south – 0.800 –" in page
    assert "Dice of organ_0 0.600, mean of sites" in summary
    for text in (page, summary):
        assert "no score for organ_116: found in no validation case" in text
        assert "fedward predict" in text


def test_a_large_picture_is_upright_and_any_region_is_outlined(tmp_path):
    regions = [f"organ_{number}" for number in range(20)]
    out = runs.write(tmp_path, runs.result(segmentation={"regions": regions, "dimensions": 2}))
    truth = np.zeros((20, 1000, 600), bool)
    truth[19, :100, :100] = True
    add_example(out, "north", regions=regions, image_0=np.zeros((1000, 600)), truth_0=truth, prediction_0=truth)

    sources = [given["src"] for tag, given in Page(out).elements if tag == "img"]

    outlined = Image.open(io.BytesIO(base64.b64decode(sources[1].partition(",")[2])))
    line = outlined.convert("L").point(lambda grey: grey > 64)
    assert (outlined.size, line.getbbox()) == ((512, 307), (0, 0, 51, 51))


@pytest.mark.parametrize(("predicted_at", "aspect"), [(100, 1), (160, 88 / 48)], ids=["inside", "outside the body"])
def test_an_example_is_cropped_to_the_body_and_all_outlines(tmp_path, predicted_at, aspect):
    out = runs.write(tmp_path, runs.result(segmentation={"regions": ["liver", "tumour"], "dimensions": 2}))
    scan = np.zeros((400, 100))
    scan[90:130, 30:70] = 0.5
    prediction = np.zeros((2, *scan.shape), bool)
    prediction[0, predicted_at : predicted_at + 10, 40:50] = True
    add_example(out, "north", image_0=scan, truth_0=np.zeros_like(prediction), prediction_0=prediction)

    sources = [given["src"] for tag, given in Page(out).elements if tag == "img"]

    pictures = [Image.open(io.BytesIO(base64.b64decode(source.partition(",")[2]))) for source in sources]
    assert [picture.size for picture in pictures] == [(512, round(512 / aspect))] * 3


@pytest.mark.parametrize(("spacing", "aspect"), [((4.0, 1.0), 1), ((1.0, 1.5), 1 / 6)])
def test_an_example_keeps_the_proportions_of_the_body(tmp_path, spacing, aspect):
    out = runs.write(tmp_path, runs.result(segmentation={"regions": ["liver", "tumour"], "dimensions": 3}))
    masks = np.zeros((2, 10, 40), bool)
    add_example(out, "north", image_0=np.ones((10, 40)), truth_0=masks, prediction_0=masks, spacing_0=spacing)

    source = next(given["src"] for tag, given in Page(out).elements if tag == "img")

    picture = Image.open(io.BytesIO(base64.b64decode(source.partition(",")[2])))
    assert picture.size == (round(512 * aspect), 512)


def test_a_report_that_shows_scans_does_not_claim_that_none_left(tmp_path):
    out = runs.write(tmp_path, runs.result())
    assert "No scan left" in Page(out).text

    add_example(out, "north")

    assert "No scan left" not in Page(out).text


def test_one_flag_writes_a_copy_without_scans(tmp_path, command):
    add_example(runs.write(tmp_path, runs.result(), runs.records()), "north")

    printed = command("report", tmp_path, "--without-scans").out

    copy = tmp_path / "report-without-scans.html"
    assert printed.strip() == str(copy)
    for sign in ("base64", "case 1", "patient data"):
        assert sign in (tmp_path / "report.html").read_text("utf-8")
        assert sign not in copy.read_text("utf-8")


@pytest.mark.parametrize("pictured", [runs.SITES[:2], runs.SITES])
def test_the_examples_say_when_they_leave_out_hospitals(tmp_path, pictured):
    out = runs.write(tmp_path, runs.result())
    for site in pictured:
        add_example(out, site)

    assert ("of 4 hospitals" in Page(out).text.partition("Example cases")[2][:30]) == (len(pictured) < 4)


def test_an_example_in_colour_keeps_its_colours(tmp_path):
    add_example(runs.write(tmp_path, runs.result()), "north", colours_0=np.full((8, 8, 3), (200, 210, 40)).T)

    source = next(given["src"] for tag, given in Page(tmp_path).elements if tag == "img")

    picture = Image.open(io.BytesIO(base64.b64decode(source.partition(",")[2])))
    assert picture.getpixel((9, 9)) == pytest.approx((200, 210, 40), abs=2)


def test_synthetic_scans_are_not_called_patient_data(tmp_path):
    add_example(runs.write(tmp_path, runs.result(synthetic=True)), "north")
    text = Page(tmp_path).text
    assert ("synthetic" in text, "patient data" in text) == (True, False)


def test_a_report_makes_no_claim_about_what_the_researchers_own_code_sent(tmp_path):
    run = runs.result()
    foreign = run.model_copy(update={"network": run.network.model_copy(update={"runs_foreign_code": True})})

    assert "No scan left" not in Page(runs.write(tmp_path, foreign)).text


@pytest.mark.parametrize("channels", [("ct",), ("ct", "pet")])
def test_only_a_model_of_several_channels_is_said_to_do_without_one(channels):
    network = Network(name="SegResNet", aggregation="FedAvg", modalities=channels, may_lack_channels=True)

    text = " ".join(missing_channels(runs.result(network=network), [], []))

    assert bool(text) == ("did not measure" in text) == (len(channels) > 1)


def test_if_only_the_last_model_was_scored_without_a_channel_all_of_its_sites_count(tmp_path):
    network = Network(name="SegResNet", aggregation="FedAvg", modalities=("ct", "pet"), may_lack_channels=True)
    records = runs.records()
    records[-2].metrics["without_pet"] = Mean(sum=1.2, count=6)
    records[-1].metrics["without_pet"] = Mean(sum=1.2, count=2)

    assert "0.300 without pet" in Page(runs.write(tmp_path, runs.result(network=network), records)).text


def test_the_model_card_counts_no_training_cases_of_a_site_without_an_accepted_update(tmp_path):
    rounds = {"north": 6, "south": 1, "east": 0}
    sites = tuple(SiteResult(name=name, training_cases=40, rounds=count) for name, count in rounds.items())
    write_report(runs.write(tmp_path, runs.result().model_copy(update={"sites": sites})))
    card = (tmp_path / "model-card.md").read_text()
    assert ("| 80 cases" in card, "120 cases" in card, "no update from east" in card) == (True, False, True)
