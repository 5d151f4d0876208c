"""What the check and a trainer require of a dataset whose classes belong to patients."""

import numpy as np
import pytest
from PIL import Image
from tests.process.in_process import fedward
from tests.unit.imaging.datasets.classified_sites import site

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.views import examples_of_job
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

PATIENTS = [f"P{number // 3:02}" for number in range(30)]
ONE_CLASS = [("no", "yes")[number // 3 % 2] for number in range(30)]
TWO_CLASSES = [*ONE_CLASS[:-1], "no"]


def examples(root, *, is_private):
    data = Data(dataset="tiles", class_level="patient")
    selection = Selection(data, targets={"dx": ("no", "yes")}, counts_empty_targets=is_private)
    dataset = open_dataset(root, selection)
    return examples_of_job(dataset.check(case_reader(dataset.channels)))


@pytest.mark.parametrize(
    ("columns", "options", "is_suggested"),
    [
        ({"patient": PATIENTS, "dx": ONE_CLASS}, (), True),
        ({"patient": PATIENTS, "dx": ONE_CLASS}, ("--class-level=patient",), False),
        ({"patient": PATIENTS, "dx": ONE_CLASS}, ("--class-level=scan",), False),
        ({"patient": PATIENTS, "dx": TWO_CLASSES}, (), False),
        ({"patient": [f"P{number}" for number in range(30)], "dx": ONE_CLASS}, (), False),
    ],
)
def test_the_check_suggests_the_setting_where_it_fits(tmp_path, columns, options, is_suggested):
    printed = fedward("data", "check", site(tmp_path / "tile", **columns), "--target=dx", *options)

    assert ("data.classLevel=patient" in printed) == is_suggested


@pytest.mark.parametrize(
    ("columns", "named"), [({"patient": PATIENTS, "dx": TWO_CLASSES}, "P09"), ({"dx": ONE_CLASS}, "tile000")]
)
def test_two_classes_or_no_patient_are_refused_and_only_the_site_learns_whose(tmp_path, columns, named):
    root = site(tmp_path / "tile", **columns)

    printed = fedward("data", "check", root, "--target=dx", "--class-level=patient", code=1)
    with pytest.raises(RefusedError) as refused:
        examples(root, is_private=False)

    assert named in printed
    assert refused.value.reason is Reason.LABEL_CONVENTION
    assert named not in str(refused.value)


def test_a_private_job_goes_on_without_the_classes_of_such_a_patient_and_counts_as_before(tmp_path):
    split = examples(site(tmp_path / "tile", patient=PATIENTS, dx=TWO_CLASSES), is_private=True)

    assert {each.patient for each in split.listed} == set(PATIENTS) - {"P09"}
    assert len(split.listed) + sum(map(len, split.unclassified.values())) == len(PATIENTS)


@pytest.mark.parametrize(("is_blank", "sharing", "patients"), [(True, (0, 3, 6, 9), 10), (False, (0, 6), 9)])
def test_a_common_image_joins_patients_unless_it_is_blank(tmp_path, is_blank, sharing, patients):
    root = site(tmp_path / "tile", patient=PATIENTS, dx=ONE_CLASS)
    pixels = np.full((40, 40), 255) if is_blank else np.random.default_rng(0).integers(0, 255, (40, 40))
    for number in sharing:
        Image.fromarray(pixels.astype(np.uint8)).save(root / f"tile{number:03}.png")

    assert len({each.patient for each in examples(root, is_private=False).listed}) == patients
