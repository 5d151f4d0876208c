"""Bundles, and programs that open the masks themselves, need the same label values at all sites."""

import json
import re
from pathlib import Path

import pytest
from PIL import Image
from tests.process.in_process import fedward

from fedward_autoconfig.spec.capabilities import Capabilities
from fedward_cli.jobs.raw_labels import raw_label_findings, with_checked_numbering
from fedward_cli.local.request import Request
from fedward_imaging.survey import survey
from fedward_operator.hub.numbering import Numbering, clash_for_client, compare_numberings
from fedward_operator.hub.planning import UnresolvableError

BUNDLE = Path(__file__).parents[4] / "examples/bundle"
NORTH = {"background": 0, "liver": 1, "spleen": 2}
CONVERTS = "model.convertsNumbers=true"
SWAPPED = {"0": "background", "1": "Spleen", "2": "Liver"}


def sites(root, south):
    for name, labels in (("north", NORTH), ("south", south)):
        (root / "sites" / name).mkdir(parents=True)
        (root / "sites" / name / "dataset.json").write_text(json.dumps({"labels": labels}))
    return root / "sites"


@pytest.mark.parametrize("south", [SWAPPED, {"background": 1, "liver": 0, "spleen": 2}, {"spleen": 1}])
def test_a_bundle_does_not_begin_on_contradictory_labels(tmp_path, south):
    printed = fedward("run", BUNDLE, "--site", sites(tmp_path, south), "--out", tmp_path / "out", code=2)
    assert "LabelValuesDiffer" in printed
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(("south", "warnings"), [(NORTH, 0), ({"Leber": 1, "Milz": 2}, 0), ({"liver": 255}, 1)])
def test_a_bundle_may_begin_if_no_label_takes_the_value_of_another(tmp_path, south, warnings):
    job = Request(BUNDLE, sites(tmp_path, south)).job()
    assert not with_checked_numbering(job).plan().numbering_clash
    assert len(list(raw_label_findings(job))) == warnings


def test_a_bundle_may_declare_that_it_converts_the_numbers(tmp_path):
    job = Request(BUNDLE, sites(tmp_path, SWAPPED), overrides=[CONVERTS]).job()
    assert not with_checked_numbering(job).plan().numbering_clash


def clashes(root, *overrides, text=""):
    """Return the codes for which a program's plan stops it, unless it calls `cases()`."""
    (root / "train.py").write_text(text)
    job = Request(root / "train.py", {name: root / "sites" / name for name in ("north", "south")}, overrides=overrides)
    return re.findall(r"\[(\w+)\]", with_checked_numbering(job.job()).plan().numbering_clash)


@pytest.mark.parametrize("text", ["# see dataset.json", "NAMES = ['liver', 'spleen']", "federation.cases()"])
def test_only_the_job_can_declare_that_a_program_converts_swapped_labels(tmp_path, text):
    sites(tmp_path, SWAPPED)
    assert clashes(tmp_path, text=text) == ["LabelValuesDiffer"]
    assert clashes(tmp_path, CONVERTS, text=text) == []


def test_the_hub_refuses_a_clash_at_which_a_site_of_the_last_release_would_not_stop(tmp_path):
    (tmp_path / "train.py").touch()
    plan = Request(tmp_path / "train.py", sites(tmp_path, SWAPPED)).job().plan()
    north = Numbering(labels={"liver": frozenset("1"), "spleen": frozenset("2")})
    south = Numbering(labels={"liver": frozenset("2"), "spleen": frozenset("1")})
    swapped = list(compare_numberings(plan, {"north": north, "south": south}))
    mixed = Capabilities.of_sites(["0.13.0", "0.14.0"])

    assert "LabelValuesDiffer" in clash_for_client(plan, swapped, Capabilities.of_sites(["0.14.0"]))
    assert clash_for_client(plan, compare_numberings(plan, {"north": north, "south": north}), mixed) == ""
    with pytest.raises(UnresolvableError, match=r"model\.convertsNumbers"):
        clash_for_client(plan, swapped, mixed)


@pytest.mark.parametrize(
    ("north", "south", "codes"),
    [
        ({"channel_names": ["T1", "T2"]}, {"modality": {"0": "t2", "1": "t1"}}, ["ChannelOrderDiffers"]),
        ({"channel_names": ["T1", "T2"]}, {"channel_names": {"1": "t2", "0": "t1"}}, []),
        ({"classFolders": ["flat", "round"]}, {"classFolders": ["round", "flat"]}, ["ClassOrderDiffers"]),
        (
            {"cellValues": {"0": "flat", "1": "round"}},
            {"cellValues": {"1": "flat", "0": "round"}},
            ["ClassOrderDiffers"],
        ),
        ({"cellValues": {"0": "flat", "1": "round"}}, {"cellValues": {"1": "round", "0": "Flat"}}, []),
    ],
)
def test_a_program_stops_if_the_sites_declare_other_orders(tmp_path, north, south, codes):
    for name, description in (("north", north), ("south", south)):
        (tmp_path / "sites" / name).mkdir(parents=True)
        (tmp_path / "sites" / name / "dataset.json").write_text(json.dumps(description))

    assert clashes(tmp_path) == codes


@pytest.mark.parametrize(("south", "codes"), [(["round", "tall"], ["ClassOrderDiffers"]), (["flat", "round"], [])])
def test_a_program_stops_if_a_missing_class_folder_shifts_the_others(tmp_path, south, codes):
    for site, classes in (("north", ["flat", "round", "tall"]), ("south", south)):
        for name in classes:
            (tmp_path / "sites" / site / name).mkdir(parents=True)
            for number in range(5):
                Image.effect_noise((16, 16), 50).save(tmp_path / "sites" / site / name / f"{name}{number}.png")

    assert clashes(tmp_path) == codes
    folders = {site: tmp_path / "sites" / site for site in ("north", "south")}
    plan = Request(tmp_path / "train.py", folders).job().plan()
    shared = {site: survey(folder, any_task=True).statistics for site, folder in folders.items()}
    at_hub = compare_numberings(plan, {site: Numbering.of_statistics(each) for site, each in shared.items()})
    assert [each.code for each in at_hub if each.severity == "error"] == codes
    assert clashes(tmp_path, "data.targets=[{name: class, classes: [flat, round, tall]}]") == codes
