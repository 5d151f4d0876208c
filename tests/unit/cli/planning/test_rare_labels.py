"""A label that is too rare for a hospital to name is declared or left out on purpose, or it stops the job."""

import pytest
from tests.unit.autoconfig.factories import plan_for
from tests.unit.imaging.datasets.sites import NAMES, boxes, declare, noise, save

from fedward_autoconfig.programs import configure_program
from fedward_autoconfig.spec.draft import ConfigurationError
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics


def shared(root, rare="cyst", holders=(), **declared):
    """Return the statistics that a hub receives under the default policy. The `holders` have a second mask."""
    for name in NAMES:
        save(root / name / "mr.nii.gz", noise(name))
        save(root / name / "masks/liver.nii.gz", boxes(1))
    for name in holders:
        save(root / name / f"masks/{rare}.nii.gz", boxes(0, 1))
    declare(root, missingMasks="empty", **declared)
    return unpack_statistics(pack_statistics(survey(root, Selection(min_cases=5)).statistics))


@pytest.mark.parametrize("patients", [1, 4])
def test_a_hub_stops_until_the_job_lists_its_regions(tmp_path, patients):
    sites = shared(tmp_path / "north"), shared(tmp_path / "south", holders=NAMES[:patients])

    with pytest.raises(ConfigurationError, match=r"at south .*data\.regions"):
        plan_for(*sites)
    with pytest.raises(ConfigurationError, match=r"at south .*data\.regions"):
        configure_program({"south": sites[1]}, {"data": {}})
    assert plan_for(*sites, data={"regions": {"liver": ["liver"]}}).data.region_names == ("liver",)


def test_a_declared_label_is_learnt_from_one_patient(tmp_path):
    site = shared(tmp_path, holders=NAMES[:1], labels={"background": 0, "liver": 1, "cyst": 2})

    assert set(plan_for(site).data.region_names) == {"liver", "cyst"}


def test_a_hub_learns_neither_the_name_nor_the_patients_of_a_rare_label(tmp_path):
    one = shared(tmp_path / "one", "cyst", NAMES[:1])
    others = shared(tmp_path / "others", "Erika Mustermann", NAMES[2:])

    assert one == others
