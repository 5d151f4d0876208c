"""A classifier without settings sees the lung, the bone and the brain of a CT."""

import numpy as np
import pytest
from tests.unit.autoconfig.classification.factories import hospital, plan_for
from tests.unit.imaging.classification.factories import published_backbone
from tests.unit.imaging.ct_slices import disc, head, save_slice

from fedward_imaging.datasets.checking import read_images
from fedward_imaging.datasets.inputs import find_scans

pytestmark = pytest.mark.torch

SMALL = {"model": {"network": {"name": "DINOv2", "args": {"depth": 2}}}, "training": {"patch": [56, 56]}}


def features_of(plan):
    import torch

    from fedward_imaging.classification.inference import FrozenFeatures
    from fedward_imaging.classification.pictures import pictures_of

    frozen = FrozenFeatures(plan, published_backbone(), torch.device("cpu"))
    return lambda *channels: frozen(pictures_of(np.array(channels, np.float32)[..., None], plan))


def test_ground_glass_and_a_lytic_lesion_are_found_without_settings():
    from sklearn.linear_model import LogisticRegression
    from sklearn.metrics import roc_auc_score
    from sklearn.preprocessing import scale

    describe = features_of(plan_for(hospital(channels=["ct"]), training={"patch": [70, 70]}))
    random = np.random.default_rng(0)
    classes = np.array([(number % 2, number // 2 % 2) for number in range(48)], bool)
    features = []
    for glass, lysis in classes:
        (a, b), (c, d) = random.uniform(-3, 3, (2, 2))
        parts = [disc(30 + a, 44 + b, 10) & glass, disc(30 + a, 44 + b, 19)]
        parts += [disc(68 + c, 52 + d, 8) & lysis, disc(68 + c, 52 + d, 14), disc(48, 48, random.uniform(42, 47))]
        features.append(describe(np.select(parts, [-500, -860, 450, 1100, 40], -1000) + random.normal(0, 15, (96, 96))))
    inputs = scale(np.array(features, float))

    for is_present in classes.T:
        model = LogisticRegression().fit(inputs[:24], is_present[:24])
        assert roc_auc_score(is_present[24:], model.decision_function(inputs[24:])) >= 0.9


def test_each_window_has_the_features_of_a_model_with_only_that_window():
    site = hospital(channels=["ct", "pet"])
    ct, pet = np.random.default_rng(0).normal(50, 300, (2, 56, 56))
    expected = []
    for lower, upper in (-1000, 1000), (-160, 240), (0, 100):
        scalings = [{"method": "window", "lower": lower, "upper": upper}, {"method": "zscore"}]
        plan = plan_for(site, model=SMALL["model"], training=SMALL["training"] | {"normalization": scalings})
        expected += list(features_of(plan)(ct, pet))

    np.testing.assert_allclose(features_of(plan_for(site, **SMALL))(ct, pet), expected, atol=1e-4)


@pytest.mark.parametrize(("is_lps", "is_upright"), [(False, True), (True, True), (False, False)])
def test_a_heat_map_shows_a_frontal_bleeding_at_the_top_in_the_window_of_the_brain(is_lps, is_upright, tmp_path):
    from fedward_imaging.classification.heat_maps import heat_map
    from fedward_imaging.classification.pictures import pictures_of_scan

    training = SMALL["training"] | {"uprightSlices": is_upright}
    plan = plan_for(hospital(channels=["ct"]), model=SMALL["model"], training=training)
    save_slice(tmp_path / "scan", head() + 35 * disc(48, 66, 9), is_lps=is_lps)
    (case,) = find_scans([tmp_path], ["ct"])
    scan = read_images(case, ["ct"])
    is_blood = (pictures_of_scan(scan, plan)[:, 2] - 0.7).abs() < 0.01

    found = heat_map(scan, is_blood.float().numpy(), plan)

    assert found.heat[28, 17] == 1
    assert (found.pixels[0, 256, 160], found.pixels[0, 256, 352]) == pytest.approx((255 * 0.7, 255 * 0.35), abs=1)
