"""Bundles, and programs that open the masks themselves, need the same label values at all sites."""

import json
import re
from pathlib import Path

import pytest
from PIL import Image
from tests.process.in_process import fedward

from fedward_cli.errors import InputError
from fedward_cli.jobs.raw_labels import check_numbering, raw_label_findings
from fedward_cli.local.request import Request
from fedward_imaging.survey import survey
from fedward_operator.hub.numbering import Numbering, compare_numberings

BUNDLE = Path(__file__).parents[4] / "examples/bundle"
NORTH = {"background": 0, "liver": 1, "spleen": 2}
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
    check_numbering(job)
    assert len(list(raw_label_findings(job))) == warnings


OWN_FILES = "data.glob('*')"


def outcome(root, reading=OWN_FILES):
    """Return the codes for which a program is refused, and those of which it is only warned."""
    program = root / "train.py"
    program.write_text(f"import fedward\nfederation = fedward.connect({{}})\nfederation.{reading}\n")
    job = Request(program, {name: root / "sites" / name for name in ("north", "south")}).job()
    try:
        check_numbering(job)
    except InputError as error:
        return re.findall(r"\[(\w+)\]", " ".join(error.messages)), []
    return [], [each.code for each in raw_label_findings(job)]


@pytest.mark.parametrize(
    ("reading", "expected"),
    [
        ("cases()", ([], [])),
        (OWN_FILES, (["LabelValuesDiffer"], [])),
        ("data / 'dataset.json'", ([], ["LabelValuesDiffer"])),
    ],
)
def test_a_program_stops_on_swapped_labels_unless_it_may_convert_them(tmp_path, reading, expected):
    sites(tmp_path, SWAPPED)
    assert outcome(tmp_path, reading) == expected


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

    assert outcome(tmp_path) == (codes, [])
    assert outcome(tmp_path, "cases()") == ([], [])


@pytest.mark.parametrize(("south", "codes"), [(["round", "tall"], ["ClassOrderDiffers"]), (["flat", "round"], [])])
def test_a_program_stops_if_a_missing_class_folder_shifts_the_others(tmp_path, south, codes):
    for site, classes in (("north", ["flat", "round", "tall"]), ("south", south)):
        for name in classes:
            (tmp_path / "sites" / site / name).mkdir(parents=True)
            for number in range(5):
                Image.effect_noise((16, 16), 50).save(tmp_path / "sites" / site / name / f"{name}{number}.png")

    assert outcome(tmp_path) == (codes, [])
    folders = {site: tmp_path / "sites" / site for site in ("north", "south")}
    plan = Request(tmp_path / "train.py", folders).job().plan()
    shared = {site: survey(folder, any_task=True).statistics for site, folder in folders.items()}
    at_hub = compare_numberings(plan, {site: Numbering.of_statistics(each) for site, each in shared.items()})
    assert [each.code for each in at_hub if each.severity == "error"] == codes
    assert outcome(tmp_path, "classes = ['flat', 'round', 'tall']") == ([], [])
