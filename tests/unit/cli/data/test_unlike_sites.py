"""`fedward data split` with `--by` and `--skew`."""

import csv
from collections import Counter

import numpy as np
import pytest
from tests.unit.imaging.datasets.classified_sites import pictures, site, table
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.survey import sites

from fedward_cli.data.distribution import Column, distribute
from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.site_folders import sites_in
from fedward_cli.local.request import Request
from fedward_imaging.datasets import Case


def column(folder, name):
    with (folder / "labels.csv").open(encoding="utf-8") as file:
        return [row[name] for row in csv.DictReader(file)]


def skewed(classes, alpha, seed=0, shares=(1, 1, 1, 1)):
    """Return each site's class counts, for one patient of each entry of `classes`."""
    cases = [Case(str(number), {}, None, patient=str(number)) for number in range(len(classes))]
    values = Column("class", {case.name: name for case, name in zip(cases, classes, strict=True)})
    groups = distribute(cases, shares, seed=seed, column=values, skew=alpha)
    return [Counter(values.values[case.name] for case in group) for group in groups.values()]


def test_each_centre_becomes_a_site_and_the_test_patients_stay_the_same(command, tmp_path):
    centres = ["St Mary", "st mary", "3", "3"] * 4
    source = site(tmp_path / "all", patient=[f"P{n // 2}" for n in range(16)], centre=centres, grade="12" * 8)
    printed = command("data", "split", source, tmp_path / "out", "--by", "Centre", "--test", 0.25).out
    found = sites_in(tmp_path / "out")
    random = split_dataset(source, tmp_path / "random", sites=2, test=0.25)

    centres = {name: {each.lower() for each in column(folder, "centre")} for name, folder in found.training.items()}
    assert centres == {"centre-3": {"3"}, "st-mary": {"st mary"}}
    assert column(found.external["test"], "image") == column(random.parts["test"].folder, "image")
    assert "  grade: 1 (2), 2 (2)\n" in printed
    assert printed.endswith(f"fedward run {tmp_path / 'out'} --target grade\n")
    assert random.notices == []


@pytest.mark.parametrize(("given", "suggested"), [((), ("dx",)), (("sex", "dx"), ("sex", "dx"))])
def test_the_next_command_has_one_target_unless_several_were_given(command, tmp_path, given, suggested):
    source = site(tmp_path / "all", sex="FFMM" * 2, dx="ab" * 4, grade="11112222")
    printed = command("data", "split", source, tmp_path / "out", "--sites=2", *(f"--target={name}" for name in given))
    assert printed.out.endswith(f"{tmp_path / 'out'} {' '.join(f'--target {name}' for name in suggested)}\n")
    assert ("sex, dx, grade" in printed.out) == (not given)


def test_one_error_names_all_patients_without_exactly_one_site():
    cases = [Case(f"{number}{view}", {}, None, patient=f"P{number}") for number in range(12) for view in "xy"]
    centres = Column("centre", {case.name: case.name[-1] for case in cases[:-2]})
    with pytest.raises(InputError) as raised:
        distribute(cases, [1], column=centres)
    lacking, divided = raised.value.messages
    assert "11x, 11y" in lacking
    assert all(f"P{number} (x, y)" in divided for number in range(11))


@pytest.mark.parametrize("options", [{}, {"skew": 0.001, "sites": 2}])
def test_a_column_divides_a_data_set_with_masks_and_keeps_them(tmp_path, options):
    rows = "".join(f"{name},{('train', 'other')[number % 2]}\n" for number, name in enumerate(sites.NAMES))
    source = table(sites.site(tmp_path / "all"), f"case,ward\n{rows}")
    result = split_dataset(source, tmp_path / "out", by="ward", **options)

    # A column that calls half of the cases "train" might be a split, so it gets a warning, but is not followed.
    assert ([notice.code for notice in result.notices], result.targets) == (["SplitNotApplied"], ())
    assert len(sites_in(tmp_path / "out").training) == 2
    for part in result.parts.values():
        assert sorted(part.classes["ward"].values()) == [0, 3]
        assert len(set(column(part.folder, "ward"))) == 1
        assert sum(case.label is not None for case in find_cases(part.folder).cases) == 3


def test_a_job_is_planned_on_sites_that_have_one_class_each(tmp_path):
    source = pictures(tmp_path / "all", [f"{name}/{name}{number}.png" for name in "ab" for number in range(6)])
    result = split_dataset(source, tmp_path / "out", sites=2, skew=0.001)
    job = configure_job(Request(tmp_path / "out", (), targets=result.targets).job(), print, runs_here=False)

    assert sorted(tuple(part.classes["class"].values()) for part in result.parts.values()) == [(0, 6), (6, 0)]
    assert job.plan().data.targets[0].classes == ("a", "b")


def test_a_skew_keeps_a_patient_with_two_classes_whole(tmp_path):
    source = site(tmp_path / "all", patient=[f"P{n // 3}" for n in range(24)], grade="112122" * 4)
    parts = split_dataset(source, tmp_path / "out", sites=3, skew=0.1, targets=["grade"]).parts.values()
    patients = [Counter(column(part.folder, "patient")) for part in parts]
    assert [count for own in patients for count in own.values()] == [3] * 8


@pytest.mark.parametrize("alpha", [0.1, 1, 10])
def test_the_shares_of_a_class_vary_as_in_a_dirichlet_distribution(alpha):
    classes = [str(number % 400) for number in range(20_000)]
    shares = [own[name] / 50 for own in skewed(classes, alpha) for name in set(classes)]
    assert np.var(shares) == pytest.approx(0.25 * 0.75 / (4 * alpha + 1), rel=0.15)


def test_a_slight_skew_keeps_the_sizes_of_the_shares():
    assert [own.total() for own in skewed("ab" * 50, 1e6, shares=(3, 1))] == pytest.approx([75, 25], abs=1)


@pytest.mark.parametrize(("patients", "fewest"), [(26, 2), (300, 10)])
def test_every_site_can_train_and_validate_however_strong_the_skew(patients, fewest):
    sizes = [own.total() for own in skewed("ab" * (patients // 2), 1e-6, shares=[1] * 13)]
    assert (len(sizes), min(sizes), sum(sizes)) == (13, fewest, patients)


def test_a_seed_gives_the_same_sites_in_every_release():
    cases = [Case(name, {}, None, patient=name) for name in "abcdefghij"]
    groups = distribute(cases, [2, 1], test=0.2)
    assert {name: "".join(case.name for case in group) for name, group in groups.items()} == {
        "north": "bcdef",
        "south": "ghi",
        "test": "aj",
    }
    assert [own["a"] for own in skewed("ab" * 50, 0.5)] == [5, 35, 1, 9]
    assert skewed("ab" * 50, 0.5) != skewed("ab" * 50, 0.5, seed=1)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"by": "moved"}, r"only one site: P0 \(x, y\);"),
        ({"by": "partly"}, "have no value: all004, all005"),
        ({"by": "absent"}, "no table"),
        ({"by": "centre", "sites": 2}, "leave out --sites"),
        ({"by": "centre", "test": 0.7}, "is left to train on"),
        ({"by": " "}, "needs the name"),
        ({"skew": 0.5}, "add --by with one of"),
        ({"skew": 0.5, "by": "centre", "sites": 2}, "2 patients each"),
        ({"skew": 0}, "above 0"),
        ({"skew": float("nan")}, "above 0"),
    ],
)
def test_sites_that_cannot_be_made_are_explained(tmp_path, options, message):
    patients = [f"P{number // 2}" for number in range(6)]
    source = site(tmp_path / "all", patient=patients, centre="aaaabb", moved="xyxxyy", partly=[*"aabb", "", ""])
    with pytest.raises(InputError, match=message):
        split_dataset(source, tmp_path / "out", **options)
    assert not (tmp_path / "out").exists()
