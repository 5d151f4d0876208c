"""The paths that `fedward data check` prints for a guessed layout give exactly the guessed cases."""

from collections import defaultdict

import pytest
from tests.unit.imaging.datasets.documented_forms import FORMS
from tests.unit.imaging.datasets.paired_files import NAMED_PAIRS, lay_out
from tests.unit.imaging.datasets.sites import declare

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.views import account_of


def read(root, targets):
    """Return the printed paths, and the cases by their patients. A description may rename both."""
    dataset = open_dataset(root, Selection.for_check(targets=targets))
    patients = defaultdict(set)
    for case in dataset.declared():
        if not case.exclusion:
            labels = (frozenset(case.classes.items()), case.is_blank, case.is_labelled)
            patients[case.patient].add((frozenset(case.files), labels, case.split))
    return account_of(dataset.table, dataset.selection.data).paths, set(map(frozenset, patients.values()))


def assert_same_when_declared(root, targets=None):
    paths, guessed = read(root, targets)
    declare(root, **paths)
    assert read(root, targets)[1] == guessed
    return paths


@pytest.mark.parametrize("name", FORMS)
def test_documented_forms(tmp_path, name):
    assert_same_when_declared(FORMS[name].write(tmp_path), FORMS[name].targets)


@pytest.mark.parametrize("missing", ["unusable", "empty"])
@pytest.mark.parametrize(("scan", "mask"), NAMED_PAIRS)
def test_pairs_of_which_some_lack_the_mask(tmp_path, scan, mask, missing):
    lay_out(lay_out(tmp_path, scan, mask, range(10, 18)), scan, "", (18, 19))
    declare(tmp_path, missingMasks=missing)
    assert assert_same_when_declared(tmp_path)


@pytest.mark.parametrize(
    "others", ["normal/{n}.png", "docs/logo.png", "test/images/{n}.png", "images/normal_{n}.png", "images/logo.png"]
)
def test_pairs_beside_other_images(tmp_path, others):
    lay_out(lay_out(tmp_path, "images/{n}.png", "masks/{n}.png"), others, "", (30, 31, 32))
    assert_same_when_declared(tmp_path)


@pytest.mark.parametrize(
    ("scans", "masks"),
    [
        ("images/train_{n}.png|images/test_{n}.png", "masks/train_{n}.png|masks/test_{n}.png"),
        ("train/P{p}/{n}.png|val/P1{p}/{n}.png", "train/P{p}/{n}_roi.png|val/P1{p}/{n}_roi.png"),
        ("imagesTr/a{n}.png|imagesTs/b{n}.png", "labelsTr/a{n}.png|labelsTs/b{n}.png"),
        ("images/a{n}.png|test/images/b{n}.png", "masks/a{n}.png|test/masks/b{n}.png"),
    ],
)
def test_pairs_with_a_split(tmp_path, scans, masks):
    assert assert_same_when_declared(lay_out(tmp_path, scans, masks))
