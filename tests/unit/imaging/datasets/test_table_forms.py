"""A table is read in each of its usual forms, or the check says why it is not."""

import json
from collections import Counter

import pytest
from tests.unit.imaging.datasets.classified_sites import pictures, table
from tests.unit.imaging.datasets.found import find_classified
from tests.unit.imaging.datasets.sites import declare

from fedward_imaging.datasets import explain
from fedward_protocol.reasons import RefusedError

NUMBERS = range(12)
KINDS = ("MEL", "NV", "BCC")
DX = {"dx": ()}


def write(path, header, rows):
    path.write_text("".join(f"{line}\n" for line in [header, *rows]))


def one_hot(path, marks=("0.0", "1.0")):
    rows = [",".join([f"e{n:02}", *(marks[n % 3 == column] for column in range(3))]) for n in NUMBERS]
    write(path, "image,MEL,NV,BCC", rows)


def counts(root, targets):
    return Counter(name for case in find_classified(root, targets).cases for name in case.classes.values())


def refusal(root, targets):
    with pytest.raises(RefusedError) as refused:
        find_classified(root, targets)
    return explain(refused.value)


@pytest.fixture
def images(tmp_path):
    return pictures(tmp_path, [f"images/e{n:02}.png" for n in NUMBERS])


@pytest.fixture
def scanners(tmp_path):
    return pictures(tmp_path, [f"{('GE', 'Siemens')[n // 6]}/e{n:02}.png" for n in NUMBERS])


@pytest.mark.parametrize(
    ("header", "row", "cause"),
    [
        ("image,pathology", "e{:02},{}", 'has no column "dx" in line 1, only image, pathology'),
        ("image,dx", "other{},{}", "names no scan of the folder"),
        ("image,pathology", "e{:02},{},surplus", "has more cells in line 2"),
        ("e00,a", "e{:02},{}", "has no header"),
    ],
)
def test_folders_give_the_classes_with_the_reason_why_a_table_does_not(scanners, header, row, cause):
    write(scanners / "Meier.csv", header, [row.format(n, "ab"[n % 2]) for n in NUMBERS[1:]])
    [notice] = find_classified(scanners, DX).notices
    reason, line = notice.hint.splitlines()
    assert (notice.code, reason.startswith(f"Meier.csv {cause}")) == ("FilesUnused", True)
    assert "Meier" not in notice.message
    declare(scanners, **json.loads(f"{{{line}}}"))
    assert (counts(scanners, DX), find_classified(scanners, DX).notices) == ({"GE": 6, "Siemens": 6}, ())


def test_without_a_target_a_table_beside_folders_gets_a_warning(scanners):
    write(scanners / "clinic.csv", "image,class", [f"e{n:02},{'ab'[n % 2]}" for n in NUMBERS])
    [notice] = find_classified(scanners).notices
    assert "clinic.csv is not used, as no target is named" in notice.hint


def test_a_table_that_repeats_the_folders_or_lacks_the_target_is_mentioned_without_a_warning(scanners):
    write(scanners / "list.csv", "image,dx", [f"e{n:02},{n // 6}" for n in NUMBERS])
    folder = find_classified(scanners, DX)
    assert ("list.csv is not used" in folder.sources["classes"], folder.notices) == (True, ())
    (scanners / "list.csv").rename(scanners / "labels.csv")
    write(scanners / "ages.csv", "image,age", [f"e{n:02},{40 + n}" for n in NUMBERS])
    folder = find_classified(scanners, DX)
    assert ("ages.csv is not used" in folder.sources["classes"], folder.notices) == (True, ())


def test_a_second_table_with_other_classes_gets_a_warning(images):
    write(images / "labels.csv", "image,dx", [f"e{n:02},{'ab'[n % 2]}" for n in NUMBERS])
    write(images / "corrected.csv", "image,dx", [f"e{n:02},{'ab'[n % 3 > 0]}" for n in NUMBERS])
    [notice] = find_classified(images, DX).notices
    assert "corrected.csv is not used, as labels.csv takes precedence" in notice.hint
    declare(images, labelTable="labels.csv")
    assert find_classified(images, DX).notices == ()


@pytest.mark.parametrize("marks", [("0.0", "1.0"), ("FALSE", "TRUE"), ("", "x")])
def test_a_column_for_each_class_is_one_target(images, marks):
    one_hot(images / "truth.csv", marks)
    assert "--target dx=MEL,NV,BCC" in refusal(images, DX)
    cases = find_classified(images, {"dx": (*KINDS, "SCC")}).cases
    assert [case.classes for case in cases] == [{"dx": KINDS[n % 3]} for n in NUMBERS]


def test_a_class_that_the_job_does_not_list_is_another_class(scanners):
    one_hot(scanners / "truth.csv")
    cases = find_classified(scanners, {"dx": ("nv", "mel")}).cases
    assert [(case.classes, case.has_other_class) for case in cases[:3]] == [
        ({"dx": "mel"}, False),
        ({"dx": "nv"}, False),
        ({}, True),
    ]


@pytest.mark.parametrize(("row", "cause"), [("e01,1,1", "marks several classes"), ("e01,0.3,0.7", "other than 0 or 1")])
def test_a_row_without_one_plain_class_is_refused(images, row, cause):
    table(images, f"image,MEL,NV\ne00,1,0\n{row}\n")
    assert cause in refusal(images, {"dx": KINDS})


def test_listing_columns_as_classes_does_not_evade_the_hospitals_targets(images):
    one_hot(images / "labels.csv")
    declare(images, targets=["dx", "MEL"])
    assert 'does not list "NV"' in refusal(images, {"dx": KINDS})


def test_a_table_that_contradicts_the_folders_is_read_whether_or_not_the_classes_are_listed(tmp_path):
    pictures(tmp_path, [f"{KINDS[n // 4]}/e{n:02}.png" for n in NUMBERS])
    one_hot(tmp_path / "truth.csv")
    assert find_classified(tmp_path, DX).tables.main == find_classified(tmp_path, {"dx": KINDS}).tables.main is not None


@pytest.mark.parametrize("header", ["image,findings", "Bild,findings", "Study,2024\nimage,findings"])
@pytest.mark.parametrize("rare", ["Edema|Effusion|Mass", "Mass"])
def test_a_row_of_findings_is_no_header(images, header, rare):
    cells = ["Effusion", rare, "Edema", "Mass"] * 3
    write(images / "labels.csv", header, [f"e{n:02}.png,{cell}" for n, cell in enumerate(cells)])
    folder = find_classified(images, dict.fromkeys(["Edema", "Effusion", "Mass"], ("0", "1")))
    assert ([case.classes["Mass"] for case in folder.cases], folder.notices) == (list("01" * 6), ())


def test_a_table_of_boxes_does_not_compete_with_that_of_findings(images):
    write(
        images / "entries.csv", "image,findings", [f"e{n:02},{('Mass', 'Edema|Mass', 'Edema')[n % 3]}" for n in NUMBERS]
    )
    write(images / "boxes.csv", "image,finding,x", ["e00,Mass,3", "e01,Edema,5", "e03,Mass,8"])
    assert counts(images, dict.fromkeys(["Mass", "Edema"], ("0", "1"))) == {"1": 16, "0": 8}
    assert counts(images, {"findings": ()}) == {"1": 16, "0": 8}
