"""The sites of `data split` are declared by a table of cases, and still work as their source does."""

import shutil

import pytest
from tests.unit.imaging.datasets.documented_forms import FORMS

from fedward_cli.data.split import split_dataset
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.local.request import Request
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.datasets.opening import open_dataset
from fedward_protocol.findings import Code


def split(root, name):
    form = FORMS[name]
    split_dataset(form.write(root / "source"), root / "sites", sites=2, targets=list(form.targets or ()))
    return root / "sites/north", root / "sites/south"


def table_of(site, name):
    return open_dataset(site, Selection.for_check(targets=FORMS[name].targets)).table


@pytest.mark.parametrize("name", ["brats2021", "brats2023"])
def test_sites_of_brats_learn_its_nested_regions_even_if_they_lack_a_label(tmp_path, name):
    north, _ = split(tmp_path, name)

    plan = configure_job(Request(tmp_path / "sites", ()).job(), print, runs_here=False).plan()

    assert table_of(north, name).format == name
    assert [each.region for each in plan.data.label_values] == ["wt", "tc", "et"]
    assert plan.training.activation == "sigmoid"


def add_case(site, other, name):
    case = table_of(other, name).cases[0]
    for path in case.files:
        copy = site / path.relative_to(other)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)
    return case


def unlisted(site, name):
    notices = table_of(site, name).notices
    return {path for notice in notices if notice.code == Code.FILES_UNUSED for path in notice.cases}


@pytest.mark.parametrize("name", ["nnunet", "brats2023", "totalsegmentator", "bids", "patterns", "class-folders"])
def test_the_scans_of_a_patient_who_is_added_to_a_site_get_a_warning(tmp_path, name):
    north, south = split(tmp_path, name)
    assert not unlisted(north, name)

    added = add_case(north, south, name)

    assert unlisted(north, name) == {path.relative_to(south).as_posix() for path in added.image_files}


def files_by_name(cases, channels):
    return {case.name: [case.images[channel].path for channel in channels] for case in cases}


@pytest.mark.parametrize("name", ["nnunet", "patterns", "patterns-by-channel", "case-table", "class-pattern"])
def test_a_prediction_reads_the_scans_of_a_site_as_its_training_does(tmp_path, name):
    north, _ = split(tmp_path, name)
    table = table_of(north, name)

    scans = find_scans([north], table.channels)

    assert files_by_name(scans, table.channels) == files_by_name(table.cases, table.channels)


def test_a_prediction_needs_no_row_and_no_table_for_a_new_scan(tmp_path):
    north, south = split(tmp_path, "nnunet")
    table = table_of(north, "nnunet")
    names = {case.name for case in (*table.cases, add_case(north, south, "nnunet"))}
    assert {scan.name for scan in find_scans([north], table.channels)} == names

    (north / "cases.csv").unlink()

    assert {scan.name for scan in find_scans([north], table.channels)} == names


def test_a_model_may_have_another_name_for_the_only_channel_of_a_site(tmp_path):
    north, _ = split(tmp_path, "totalsegmentator")

    scans = find_scans([north], ["image"])

    assert [scan.image_files for scan in scans] == [
        case.image_files for case in table_of(north, "totalsegmentator").cases
    ]
