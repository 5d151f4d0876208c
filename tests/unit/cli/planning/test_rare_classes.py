"""A class that is too rare for a hospital to name is either listed in the job, or stops it."""

import pytest
from tests.unit.autoconfig.classification.factories import plan_for
from tests.unit.imaging.datasets.classified_sites import site

from fedward_autoconfig.programs import configure_program
from fedward_autoconfig.spec.draft import ConfigurationError
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.local.request import Request
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_operator.hub.planning import UnresolvableError
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics

COMMON = ["benign"] * 7 + ["malignant"] * 6


def shared(root, *others):
    """Return the statistics that a hub receives under the default policy. A grade makes every case usable."""
    cells = [*COMMON, *others]
    found = survey(site(root, diagnosis=cells, grade="1" * len(cells)), Selection(min_cases=5), any_task=True)
    return unpack_statistics(pack_statistics(found.statistics))


def planned_locally(folder, target, **cells):
    sites = [f"{name}={site(folder / name, diagnosis=own)}" for name, own in cells.items()]
    return configure_job(Request(None, sites, targets=[target]).job(), print).plan()


@pytest.mark.parametrize("rare", [["lymphoma"], ["lymphoma"] * 4, ["lymphoma", "cyst", "scar"] * 2, ["lymphoma", ""]])
def test_a_hub_asks_for_the_classes_and_then_plans_with_all(tmp_path, rare):
    sites = shared(tmp_path / "north"), shared(tmp_path / "south", *rare)
    classes = ("benign", "malignant", "lymphoma")

    with pytest.raises(UnresolvableError, match=r"at south .*data\.targets\[\]\.classes"):
        plan_for(*sites, min_cases=5)
    plan = plan_for(*sites, min_cases=5, data={"targets": [{"name": "diagnosis", "classes": classes}]})

    assert plan.data.targets[0].classes == classes


def test_a_program_is_asked_for_the_classes_too(tmp_path):
    job = {"data": {"targets": [{"name": "diagnosis"}]}}

    with pytest.raises(ConfigurationError, match="classes"):
        configure_program({"north": shared(tmp_path / "north", "lymphoma")}, job)


@pytest.mark.parametrize("unlabelled", [0, 1, 6])
def test_cases_without_a_class_do_not_stop_a_job(tmp_path, unlabelled):
    plan = plan_for(shared(tmp_path / "north", *[""] * unlabelled), min_cases=5)

    assert plan.data.targets[0].classes == ("benign", "malignant")


def test_a_hub_learns_neither_the_names_nor_the_sizes_of_rare_classes(tmp_path):
    alternatives = [["lymphoma", "", ""], ["", "", "cyst"], ["lymphoma"] * 3, ["lymphoma", "cyst", "scar"]]

    received = {pack_statistics(shared(tmp_path / "north", *rare)) for rare in alternatives}

    assert len(received) == 1


def test_a_single_patient_shows_only_as_having_some_rare_class_instead_of_none(tmp_path):
    ill = shared(tmp_path / "north", "lymphoma")
    unlabelled = shared(tmp_path / "north", "")

    assert ill != unlabelled
    assert ill == unlabelled.model_copy(update={"fully_named_targets": ()})


def test_a_run_on_own_folders_goes_on_if_another_site_names_the_class(tmp_path):
    plan = planned_locally(tmp_path, "diagnosis", north="aabbcc", south="aabbc")

    assert plan.data.targets[0].classes == ("a", "b", "c")


def test_a_finding_that_no_site_may_name_stops_the_job(tmp_path):
    common = ["Effusion|Mass", "Mass", "Effusion"] * 3

    with pytest.raises(InputError, match=r"at south .*data\.targets"):
        planned_locally(tmp_path, "diagnosis", north=common, south=[*common, "Mass|Hernia"])
    plan = planned_locally(tmp_path, "diagnosis", north=[*common, "Hernia", "Hernia"], south=[*common, "Mass|Hernia"])

    assert {target.name for target in plan.data.targets} == {"Effusion", "Hernia", "Mass"}
