"""A short job, a program or a bundle is warned of a training site whose masks show nothing, locally and at a hub."""

import json

import numpy as np
import pytest
from tests.unit.imaging.survey import sites
from tests.unit.operator.hub.factories import SITES, spec
from tests.unit.operator.hub.simulated_hub import Hub, join, settle
from tests.unit.operator.made_up_statistics import statistics
from tests.unit.operator.site.policies import sharing

from fedward_cli.jobs.site_data import drift_warnings_of_program
from fedward_cli.local.request import Request
from fedward_operator.api.policy_status import SharedDataset
from fedward_operator.conditions import find
from fedward_operator.site.sharing import published

NOTHING = np.zeros((16, 16, 16), np.uint8)
PROGRAM = {"script": {}}
BUILT_IN = {"network": {"name": "SegResNet"}}


def warnings_of(root, **options):
    program = root / "train.py"
    program.write_text("import fedward\n\nfedward.connect({})\n")
    folders = {site: sites.site(root / site, [f"{site}_{name}" for name in sites.NAMES]) for site in ("north", "west")}
    if not options.get("external_sites"):
        folders["south"] = root / "south"
    job = Request(program, folders, **options).job()
    return drift_warnings_of_program(job, job.plan())


@pytest.mark.parametrize(
    "write",
    [
        lambda root: sites.site(root, mask=NOTHING, missingMasks="empty"),
        lambda root: sites.site(root, mask=NOTHING),
        lambda root: sites.masks(root, {"liver": NOTHING, "tumour": NOTHING}),
    ],
)
def test_a_site_without_findings_is_named(write, tmp_path):
    write(tmp_path / "south")
    (warning,) = warnings_of(tmp_path)
    assert "no mask at south has one" in warning.statement
    assert "north" not in warning


def test_a_site_with_one_finding_is_not_named(tmp_path):
    sites.site(sites.site(tmp_path / "south", mask=NOTHING), ["ill"])
    assert not warnings_of(tmp_path)


def test_a_site_with_a_file_for_each_label_has_findings(tmp_path):
    sites.masks(tmp_path / "south")
    assert not warnings_of(tmp_path)


def test_a_mask_that_cannot_be_read_may_have_a_finding(tmp_path):
    sites.site(tmp_path / "south", mask=NOTHING)
    (tmp_path / "south/labelsTr/case_0.nii.gz").write_bytes(b"damaged")
    assert not warnings_of(tmp_path)


def test_a_value_that_is_not_declared_may_be_a_finding(tmp_path):
    sites.site(tmp_path / "south", mask=(sites.liver() > 0) * np.uint8(7))
    assert not warnings_of(tmp_path)


def test_only_the_labels_that_the_job_trains_count(tmp_path):
    sites.site(tmp_path / "south", mask=sites.liver(tumour=1))
    assert not warnings_of(tmp_path)
    assert warnings_of(tmp_path, overrides=["data.regions={tumour: [tumour]}"])


def test_a_site_that_only_tests_is_not_named(tmp_path):
    sites.site(tmp_path / "south", mask=NOTHING, missingMasks="empty")
    external = {"south": tmp_path / "south"}
    assert not warnings_of(tmp_path, external_sites=external)


@pytest.mark.parametrize(
    ("model", "rounds", "cases", "is_named"),
    [(PROGRAM, 20, 0, True), (PROGRAM, 20, None, False), (BUILT_IN, 20, 0, False), (BUILT_IN, 6, 0, True)],
)
async def test_a_hub_names_the_site_from_its_shared_statistics(model, rounds, cases, is_named):
    hub = Hub()
    for site in SITES:
        labels = [{"name": "tumour", "value": 1, "cases": cases if site == "east" else 50}]
        own = statistics().model_validate(statistics().model_dump(by_alias=True) | {"labels": labels})
        join(hub, site, json.loads(published(sharing(), {"brats": SharedDataset(name="brats", statistics=own)})))
    await settle(hub, spec(model=model, rounds={"count": rounds}, image=f"trainer@sha256:{'0' * 64}"))
    assert hub.api.status["sites"]
    warned = find(hub.api.status["conditions"], "SettingsChecked") or {"message": ""}
    assert ("no mask at east has one" in warned["message"]) is is_named
