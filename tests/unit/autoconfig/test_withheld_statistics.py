"""What a site withholds under minCases is unknown to the plan, and nothing else takes its place."""

import numpy as np
import pytest
from tests.unit.autoconfig.factories import job_spec, named, plan_for, site
from tests.unit.imaging.survey import sites

from fedward_autoconfig import configure
from fedward_autoconfig.small_sites import SiteSize
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics
from fedward_protocol.datasets.statistics import LabelStatistics
from fedward_protocol.plan import Data

NOTHING = np.zeros((16, 16, 16), np.uint8)


def shared(root, data=None):
    selection = Selection(data or Data(dataset="checked"), min_cases=3)
    return unpack_statistics(pack_statistics(survey(root, selection).statistics))


@pytest.fixture(scope="module")
def many(tmp_path_factory):
    return shared(sites.site(tmp_path_factory.mktemp("many")))


@pytest.fixture(scope="module")
def few(tmp_path_factory):
    root = sites.site(tmp_path_factory.mktemp("few"), mask=NOTHING)
    return shared(sites.site(root, ["ill"]))


def chosen(statistics, field, effort="full", min_cases=5):
    sizes = [SiteSize(each.patients, min_cases) for each in statistics]
    found = configure(named(statistics), job_spec(statistics), effort=effort, site_sizes=sizes)
    return next(each for each in found.choices if each.field == field)


@pytest.mark.parametrize("is_old", [False, True])
def test_a_site_with_few_labelled_patients_leaves_the_window_as_it_is(many, few, is_old):
    if is_old:
        few = few.model_copy(update={"whole_scan_channels": ()})
    (window,) = plan_for(many, few).training.normalization
    assert (window,) == plan_for(many).training.normalization
    assert 100 < window.lower < 140 < window.upper < 180
    assert "unknown at south" in chosen([many, few], "training.normalization").reason


def test_a_common_label_that_the_job_does_not_train_does_not_vouch_for_the_intensities(many, tmp_path):
    sites.site(sites.site(tmp_path, mask=sites.liver(tumour=1)), ["ill"])
    livers = shared(tmp_path, Data(dataset="data", regions={"tumour": ["tumour"]}))
    (window,) = plan_for(many, livers).training.normalization
    assert window.lower > 100


def test_scans_without_their_intercept_do_not_fill_up_the_patients_of_a_window(many, tmp_path):
    sites.site(sites.site(tmp_path, ["a", "b"]), ["raised"], change=lambda image: image + 1024)
    (window,) = plan_for(many, shared(tmp_path)).training.normalization
    assert window.upper < 180


def test_a_window_of_whole_scans_is_called_so(few):
    assert "whole scans" in chosen([few], "training.normalization").reason


def test_whole_scans_are_not_compared_with_the_foreground_of_other_sites(many, few):
    dark = few.model_copy(update={"channels": (few.channels[0].model_copy(update={"mean": -600}),)})
    assert compare_sites({"north": many, "south": dark}) == []


@pytest.mark.parametrize(("cases", "mirror"), [(0, [0, 1, 2]), (None, [])])
def test_a_label_whose_side_is_withheld_is_not_mirrored(cases, mirror):
    labels = ["gland", LabelStatistics(name="rare", value=2, cases=cases)]
    assert chosen([site(labels=labels)], "training.mirror").value == mirror


@pytest.mark.parametrize(("cases", "is_unknown"), [(20, False), (None, True)])
def test_a_coarser_spacing_says_if_its_cost_is_unknown(cases, is_unknown):
    scans = site((512, 512, 40), (0.5, 0.5, 5), labels=[LabelStatistics(name="bleed", value=1, cases=cases)])
    assert ("unknown" in chosen([scans], "training.spacing", "quick").reason) == is_unknown
