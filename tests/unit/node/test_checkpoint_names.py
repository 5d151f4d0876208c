"""A program gets its labels and channels in the order of an nnU-Net checkpoint."""

import numpy as np
import pytest
import torch
from PIL import Image

from fedward import Federation, Job
from fedward.checkpoint_names import check_order
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

BY_VALUE = {"background": 0, "kidney": 2, "Liver": 1, "ignore": 3}
REGIONS = {"background": 0, "liver": [1, 2], "kidney": [2]}


@pytest.fixture
def study(tmp_path):
    """A program, and a site whose masks have the liver in the first row and the kidney in the second."""
    mask = np.zeros((16, 16), np.uint8)
    mask[0] = 7
    mask[1] = 3
    for kind in ("imagesTr", "labelsTr"):
        (tmp_path / "north" / kind).mkdir(parents=True)
    for case in range(4):
        Image.fromarray(mask).save(tmp_path / f"north/labelsTr/case{case}.png")
        for channel in range(2):
            pixels = np.random.default_rng([case, channel]).integers(0, 255, mask.shape, np.uint8)
            Image.fromarray(pixels).save(tmp_path / f"north/imagesTr/case{case}_000{channel}.png")
    described = '{"channel_names": {"0": "adc", "1": "dwi"}, "labels": {"liver": 7, "kidney": 3}}'
    (tmp_path / "north/dataset.json").write_text(described)
    (tmp_path / "code").mkdir()
    (tmp_path / "code/train.py").write_text("import fedward\nfederation = fedward.connect({})\nfederation.cases()")
    return tmp_path


def job_from(study, labels, *overrides, is_local=True):
    """Return a program's job at its site. Unless it `is_local`, it is planned without reading the checkpoint."""
    weights = study / "checkpoint_final.pth"
    described = {"labels": labels, "channel_names": {"1": "ADC", "0": "DWI"}}
    torch.save({"network_weights": {"w": torch.zeros(1)}, "init_args": {"dataset_json": described}}, weights)
    initial = [f"model.initial.file={weights}"] if is_local else []
    loaded = load_job(study / "code/train.py", [*initial, *overrides], {"north": study / "north"})
    plan = configure_job(loaded, print).plan().model_dump(mode="json", by_alias=True)
    return Job(plan, "north", (study / "north",), study, socket="unused", weights=weights)


@pytest.mark.parametrize("labels", [BY_VALUE, REGIONS, {"background": 0, "liver": 1, "renal": 2}])
def test_labels_masks_and_channels_follow_the_checkpoint(study, labels):
    job = job_from(study, labels)
    check_order(job, keeps_outputs=True)
    federation = Federation(job, 0, 0, 0)
    federation._socket.close()

    scan = federation.cases().training[0].read()

    assert list(job.labels.items()) == [("liver", 1), ("kidney", 2)]
    assert job.channels == ("dwi", "adc")
    liver, kidney = (np.argwhere(scan.mask == number) for number in (1, 2))
    assert abs(liver[0] - kidney[0]).sum() == 1
    assert {liver[0][1], 15 - liver[0][1]} == {0, 15}  # at the image's edge
    assert (scan.masks[0] == (scan.mask == 1)).all()


def test_a_job_that_a_hub_has_planned_stops_until_it_states_the_order(study):
    settings = []
    for field in ("training.initialOutputs", "data.modalities"):
        with pytest.raises(RefusedError, match=f"set {field} to") as refused:
            check_order(job_from(study, BY_VALUE, *settings, is_local=False), keeps_outputs=True)
        settings.append(refused.value.remedy.removeprefix("set ").replace(" to ", "="))

    job = job_from(study, BY_VALUE, *settings, is_local=False)
    check_order(job, keeps_outputs=True)
    assert job.labels == {"liver": 1, "kidney": 2}


def test_a_checkpoint_of_another_task_changes_no_label(study):
    job = job_from(study, {"background": 0, "spleen": 1, "liver": 2, "aorta": 3})
    check_order(job, keeps_outputs=False)
    assert job.labels == {"kidney": 1, "liver": 2}
