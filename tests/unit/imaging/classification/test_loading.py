import shutil
from types import SimpleNamespace

import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.classification.factories import DIAGNOSIS, classifier_plan

from fedward_imaging.training.case_files import FOLDER
from fedward_protocol.reasons import Reason, RefusedError

pytestmark = pytest.mark.torch


@pytest.fixture
def job(tmp_path):
    """Ten pictures, of which the malignant ones are bright."""
    root = tmp_path / "data"
    root.mkdir()
    lines = ["image,diagnosis"]
    for number in range(10):
        values = np.random.default_rng(number).integers(1, 100, (20, 20), np.uint8) + np.uint8(150 * (number % 2))
        Image.fromarray(values).save(root / f"case{number}.png")
        lines.append(f"case{number}.png,{DIAGNOSIS['classes'][number % 2]}")
    (root / "labels.csv").write_text("\n".join(lines))
    return SimpleNamespace(folders=[root], state=tmp_path, site="north", min_cases=0)


WINDOW = [{"method": "window", "lower": 0, "upper": 255}]


def test_each_case_gets_its_own_features_from_several_readers(job):
    from fedward_imaging.classification.cases import load_features
    from fedward_imaging.classification.feature_store import FeatureStore

    store = FeatureStore(job.state / "features.db", b"")
    plan = classifier_plan(normalization=WINDOW)
    split = load_features(job, plan, 3, lambda pictures: pictures.float().mean()[None].numpy(), store)
    store.delete()
    assert [(each.kept[0] > 0.5,) == each.classes for each in split.training + split.validation] == [True] * 10


def load_at_silent_site(job, renamed, **training):
    """Give `renamed` of the five malignant cases another class, and load them at a site of `data.checkLabelsAt`."""
    from fedward_imaging.classification.cases import load_pictures

    table = job.folders[0] / "labels.csv"
    table.write_text(table.read_text().replace("malignant", "cancer", renamed))
    plan = classifier_plan(normalization=WINDOW, **training)
    data = plan.data.model_copy(update={"check_labels_at": (job.site,)})
    job.min_cases = 5
    return load_pictures(job, plan.model_copy(update={"data": data}), 1)


def test_a_silent_site_stops_if_it_has_another_name_for_a_class(job):
    with pytest.raises(RefusedError) as refused:
        load_at_silent_site(job, renamed=5)

    assert refused.value.reason == Reason.LABEL_CONVENTION


def test_the_stop_of_a_silent_site_does_not_show_whether_a_listed_class_is_rare(job):
    folder = job.folders[0]
    table = folder / "labels.csv"
    row = next(line for line in table.read_text().splitlines() if "malignant" in line)
    name = row.partition(",")[0]
    (picture,) = folder.rglob(f"{name.removesuffix('.png')}.png")
    for number in range(5):
        copy = picture.with_stem(f"extra{number}")
        Image.open(picture).rotate(10 + 10 * number).save(copy)
        table.write_text(table.read_text().rstrip() + "\n" + row.replace(picture.stem, copy.stem) + "\n")

    with pytest.raises(RefusedError) as refused:
        load_at_silent_site(job, renamed=5)  # five malignant patients remain

    assert refused.value.reason == Reason.LABEL_CONVENTION


def test_fewer_patients_than_min_cases_cannot_stop_a_silent_site(job):
    assert load_at_silent_site(job, renamed=4).training


def test_no_class_stops_a_silent_site_in_a_private_job(job):
    assert load_at_silent_site(job, renamed=5, differentialPrivacy={"targetEpsilon": 8}).training


def test_a_restart_computes_only_the_features_of_changed_pictures(job):
    from fedward_imaging.classification.cases import load_features
    from fedward_imaging.classification.feature_store import FeatureStore

    def start(mark, network=b"plan"):
        store = FeatureStore(job.state / "features.db", network)
        split = load_features(job, classifier_plan(normalization=WINDOW), 1, lambda _: np.float32([mark]), store)
        return {each.case.name for each in split.training + split.validation if each.kept[0] == mark}

    assert len(start(1)) == 10
    Image.fromarray(np.eye(20, dtype=np.uint8)).save(job.folders[0] / "case3.png")
    assert start(2) == {"case3"}
    (job.folders[0] / "opt-out.txt").write_text("case4")
    assert start(3) == set()
    (job.folders[0] / "opt-out.txt").unlink()
    assert start(4) == {"case4"}
    assert len(start(5, b"another plan")) == 10
    (job.state / "features.db").write_bytes(b"damaged" * 100)
    assert len(start(6, b"another plan")) == 10


def test_the_runs_of_a_comparison_compute_each_images_features_once(job, monkeypatch):
    from fedward_imaging.classification.cases import load_features
    from fedward_imaging.classification.feature_store import open_features

    monkeypatch.setenv("FEDWARD_SHARED_FEATURES", str(job.state / "shared"))
    north = job.folders[0]
    south = shutil.copytree(north, job.state / "south")

    def run(mark, *folders, **training):
        """Return the number of cases whose features this run has computed."""
        job.folders = folders
        plan = classifier_plan(**{"normalization": WINDOW} | training)
        store = open_features(job.state / f"run{mark}", plan, "cpu")
        split = load_features(job, plan, 1, lambda _: np.float32([mark]), store)
        store.delete()
        return sum(each.kept[0] == mark for each in split.training + split.validation)

    assert (run(1, north), run(2, south)) == (10, 10)
    assert run(3, north, south, batchSize=3) == 0
    (north / "opt-out.txt").write_text("case4")
    assert run(4, north) == 0
    (north / "opt-out.txt").unlink()
    assert run(5, north, south) == 1
    assert run(6, south, normalization=[WINDOW[0] | {"upper": 100}]) == 10


def test_features_take_no_more_disk_than_the_cache_may(job, monkeypatch):
    from fedward_imaging.classification.cases import load_features
    from fedward_imaging.classification.feature_store import FeatureStore

    monkeypatch.setenv("FEDWARD_CACHE_BYTES", "100000")
    features = np.random.default_rng(0).random(5000, np.float32)
    store = FeatureStore(job.state / "features.db", b"")
    split = load_features(job, classifier_plan(normalization=WINDOW), 1, lambda _: features, store)
    assert len(split.listed) == 10
    assert (job.state / "features.db").stat().st_size <= 100_000


def test_a_large_site_keeps_features_in_half_precision_also_from_an_earlier_start(job):
    from tests.unit.imaging.datasets.found import find_classified

    from fedward_imaging.classification.feature_store import FeatureStore

    folder = find_classified(job.folders[0])
    store = FeatureStore(job.state / "features.db", b"")
    stored, new = folder.cases[:2]
    store.check(folder, stored, folder.channels, lambda _: np.float32([3e6, 4e6]))
    for case, computed in ((stored, [1, 0]), (new, [3e6, 4e6]), (new, [1, 0])):
        kept = store.check(folder, case, folder.channels, lambda _, own=computed: np.float32(own), is_halved=True).kept
        assert kept.dtype == np.float16
        assert kept.tolist() == pytest.approx([0.6 * 2**0.5, 0.8 * 2**0.5], rel=1e-3)


def test_pictures_outlast_a_restart_as_far_as_the_cache_rate_allows(job, monkeypatch):
    from fedward_imaging.classification.cases import load_pictures

    volume = job.state / "cases"
    monkeypatch.setenv(FOLDER, str(volume))
    plan = classifier_plan(args={"trained_blocks": 1}, normalization=WINDOW, cacheRate=0.35)
    load_pictures(job, plan, 2)
    written = {path: path.stat().st_mtime_ns for path in volume.iterdir()}
    split = load_pictures(job, plan, 2)
    assert {path: path.stat().st_mtime_ns for path in volume.iterdir()} == written
    assert len(written) == 3
    cases = split.training + split.validation
    assert [(each.kept().mean().item() > 0.5,) == each.classes for each in cases] == [True] * 10
