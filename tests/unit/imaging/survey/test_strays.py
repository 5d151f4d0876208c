"""Files and cases that do not belong in a dataset: the check and training agree, and no name leaves."""

import json

import pytest
from tests.unit.imaging.datasets.sites import NAMES, boxes, declare, nnunet, noise, save, warnings_of
from tests.unit.imaging.segmentation.factories import a_plan

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.views import inspect
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError


@pytest.fixture
def organs(tmp_path):
    for name in NAMES:
        save(tmp_path / name / "mr.nii.gz", noise(name))
        save(tmp_path / name / "masks/liver.nii.gz", boxes(1, 0))
        save(tmp_path / name / "masks/spleen.nii.gz", boxes(0, 1))
    return tmp_path


def trained(root, plan):
    from fedward_imaging.segmentation.cases import load_cases

    return load_cases([root], plan, 1)


def labels_of(found):
    return {label.name for label in found.statistics.labels}


def test_a_stray_mask_is_no_label_and_costs_no_case(organs):
    save(organs / "case0/masks/Meier.nii.gz", boxes(1))
    found = survey(organs)
    assert (labels_of(found), found.inspection.complete) == ({"liver", "spleen"}, 6)
    assert warnings_of(organs) == {"FilesUnused": 1}


@pytest.mark.torch
def test_a_name_in_the_files_of_few_patients_stays_at_the_site(organs):
    for name in NAMES[:2]:
        save(organs / name / "masks/Meier.nii.gz", boxes())
    assert "meier" not in str(survey(organs).problems).lower()
    declare(organs, missingMasks="empty", patients=dict.fromkeys(NAMES[:2], "one"))
    assert labels_of(survey(organs)) == {"liver", "spleen", "Meier"}
    assert labels_of(survey(organs, Selection(min_cases=1))) == {"liver", "spleen"}
    with pytest.raises(RefusedError, match="names 'kidney'") as refused:
        trained(organs, a_plan(["kidney"]))
    assert "Meier" not in str(refused.value)


@pytest.mark.parametrize("stem", ["mask_liver", "Segmentation_1", "seg2", "liver"])
def test_labels_beside_the_scans_do_not_become_a_channel(stem, organs):
    for name in NAMES:
        save(organs / name / f"{stem}.nii.gz", boxes(1))
    assert [channel.name for channel in survey(organs).statistics.channels] == ["mr"]


@pytest.mark.torch
def test_overlap_counts_only_in_cases_that_are_used(organs):
    save(organs / "case0/masks/liver.nii.gz", boxes(1))
    plan = a_plan(activation="softmax")
    with pytest.raises(RefusedError, match="liver and spleen overlap"):
        trained(organs, plan)
    (organs / "split.json").write_text(json.dumps({"training": NAMES[2:], "validation": [NAMES[1]]}))
    assert not survey(organs).statistics.overlapping
    assert len(trained(organs, plan).training) == 4


@pytest.mark.torch
def test_a_slice_among_volumes_is_unusable(tmp_path):
    nnunet(tmp_path, channel_names={0: "MR"})
    save(tmp_path / "imagesTr/case0_0000.nii.gz", noise("slice", (12, 12, 1)))
    save(tmp_path / "labelsTr/case0.nii.gz", boxes(1, 2)[..., 5:6])
    found = survey(tmp_path)
    assert [(problem.code, problem.cases) for problem in found.problems] == [("CaseUnreadable", ("case0",))]
    assert found.inspection == inspect(tmp_path)
    split = trained(tmp_path, a_plan(["liver"]))
    assert len(split.training + split.validation) == len(found.cases_used) == 5


@pytest.mark.parametrize(("reader", "warnings"), [("NibabelIOWithReorient", {}), ("OurIO", {"FieldsNotApplied": 1})])
def test_a_custom_reader_of_nnunet_gives_a_warning(reader, warnings, tmp_path):
    assert warnings_of(nnunet(tmp_path, overwrite_image_reader_writer=reader)) == warnings


def test_a_declared_painting_order_takes_precedence_over_the_size_of_masks(organs):
    save(organs / "case0/masks/liver.nii.gz", boxes(1))
    declare(organs, labels={"spleen": 1, "liver": 2}, regions_class_order=[1, 2])
    assert [label.name for label in survey(organs).statistics.labels] == ["spleen", "liver"]
