"""A classifier keeps its predictions if it gains a channel."""

import pytest
import torch
from tests.unit.autoconfig.classification.factories import MOBILENET, hospital, plan_for

from fedward.initial import load_initial
from fedward.models import arrays_of
from fedward_imaging.classification.network import Network
from fedward_protocol.tensors import write_tensors

pytestmark = pytest.mark.torch


def test_a_mobilenet_reads_its_earlier_channels_in_their_new_places(tmp_path):
    site = hospital(channels=("ct", "pet", "adc"))
    first = plan_for(site, model=MOBILENET, data={"modalities": ["ct", "pet"]})
    channels = {"modalities": ["pet", "adc", "ct"]}
    second = plan_for(site, model=MOBILENET, data=channels, training={"initialChannels": ["ct", "pet"]})
    earlier, later = Network(first).train(), Network(second).train()
    write_tensors(tmp_path / "model.safetensors", arrays_of(earlier))

    assert load_initial(later, tmp_path / "model.safetensors", second.model_dump(mode="json", by_alias=True)) == []

    ct, pet, adc = torch.rand(3, 2, 3, 32, 32)  # each in three windows
    expected = earlier.backbone(torch.cat([ct, pet], dim=1))
    assert torch.allclose(later.backbone(torch.cat([pet, adc, ct], dim=1)), expected, atol=1e-3)
    assert not torch.allclose(later.backbone(torch.cat([ct, adc, pet], dim=1)), expected, atol=1e-3)
