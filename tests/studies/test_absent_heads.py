"""A linear head recognises the scans of each hospital that has trained it, whichever rounds it missed."""

import json

import pytest
from PIL import Image, ImageOps
from tests.process.in_process import fedward
from tests.studies.factors import Study
from tests.studies.hospitals import write_hospital
from tests.studies.jobs import settings_of, write_job
from tests.studies.running import runner_in

pytestmark = [pytest.mark.thorough, pytest.mark.torch, pytest.mark.linux]

SITES = ("north", "south")


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    with runner_in(tmp_path_factory.mktemp("heads"), has_lightning=False) as runner:
        yield runner


def unfamiliar_scans(folder, site):
    """Return how many of a site's scans the model flags."""
    out = folder / f"predicted-{site}"
    fedward("predict", folder / "out", folder / site / "imagesTr", "--out", out)
    return (out / "predictions.csv").read_text("utf-8-sig").count("unlike the training scans")


@pytest.mark.parametrize("absences", [{"south": [1]}, {"south": [1], "north": [2]}], ids=["late", "joins alone"])
def test_the_scans_of_unlike_hospitals_are_familiar(runner, tmp_path, absences):
    study = Study("head", attendance="late")
    for site in SITES:
        write_hospital(tmp_path / site, study)
    for file in (tmp_path / "south/imagesTr").iterdir():
        ImageOps.invert(Image.open(file)).resize((8, 8)).resize((32, 32), Image.Resampling.NEAREST).save(file)
    settings = settings_of(study) | {"sites.names": list(SITES), "rounds.quorum": 1}
    write_job(tmp_path / "job.yaml", settings, {site: tmp_path / site for site in SITES})

    code = runner.start(tmp_path, "run", STUDY_ABSENCES=json.dumps(absences)).wait()

    assert code == 0, (tmp_path / "printed.txt").read_text()
    assert {site: unfamiliar_scans(tmp_path, site) for site in SITES} == dict.fromkeys(SITES, pytest.approx(0, abs=3))
