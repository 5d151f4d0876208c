"""The estimate of `fedward plan` for a torch model with frozen and tied parameters."""

import pytest
import torch
from tests.process.toy_federation import documents

from fedward import tensor_roles
from fedward.models import arrays_of, tied_parameters
from fedward_cli.jobs.traffic import FirstModel, traffic
from fedward_protocol.plan import Model
from fedward_protocol.tensors import Layout, TensorSpec, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases

NOISE = "privacy.filters=[{name: gaussianNoise, maxNorm: 1, multiplier: 1}]"


@pytest.mark.parametrize(
    ("settings", "up", "down", "warns"),
    [
        ((), "40.0 kB", "40.0 kB", False),
        (("transport.encoding=fp16",), "20.0 kB", "40.0 kB", False),
        ((NOISE,), "480.0 kB", "480.3 kB", True),
        ((NOISE, 'model.trainable=["[12].*"]'), "80.0 kB", "80.0 kB", False),
        ((NOISE[:-1] + ", {name: exclude, tensors: [0.weight]}]",), "80.0 kB", "80.0 kB", False),
        (("aggregation.secure=true",), "40.0 kB", "40.0 kB", False),
        (("aggregation.secure=true", "transport.encoding=int8"), "20.0 kB", "10.2 kB", False),
        (("aggregation.secure=true", NOISE), "480.0 kB", "480.3 kB", True),
    ],
)
def test_only_noise_sends_a_programs_frozen_and_tied_tensors(tmp_path, monkeypatch, settings, up, down, warns):
    head = torch.nn.Linear(100, 100, bias=False)
    model = torch.nn.Sequential(torch.nn.Linear(1000, 100, bias=False).requires_grad_(False), head, head)
    monkeypatch.setenv(tensor_roles.VARIABLE, str(tmp_path / "roles"))
    tensor_roles.write_roles(model)
    write_tensors(tmp_path / "model", arrays_of(model), header_with_aliases(tied_parameters(model)))
    shown = traffic(documents(tmp_path, settings).plan(), FirstModel.read(tmp_path / "model", tmp_path / "roles"), {})
    assert (shown["uploadPerSiteAndRound"], shown["downloadPerSiteAndRound"], "warning" in shown) == (up, down, warns)


def test_a_secure_built_in_task_sends_a_tied_tensor_once_even_with_noise(tmp_path):
    plan = documents(tmp_path, ("aggregation.secure=true", NOISE)).plan().model_copy(update={"model": Model()})
    layout = Layout.of([TensorSpec(name, "F32", (250_000,)) for name in "ab"], header_with_aliases({"a": "b"}))
    shown = traffic(plan, FirstModel(layout, tied=frozenset("a")), {})
    assert shown["uploadPerSiteAndRound"] == shown["downloadPerSiteAndRound"] == "1.0 MB"


def test_the_first_masked_upload_has_the_frozen_tensors_and_full_words(tmp_path):
    plan = documents(tmp_path, ("aggregation.secure=true", "transport.encoding=int8")).plan()
    layout = Layout.of([TensorSpec(name, "F32", (250_000,)) for name in "ab"])
    shown = traffic(plan, FirstModel(layout, frozen=frozenset("a")), {})
    # Each of 3 sites fetches 2 MB and 3 deltas of 0.254 MB, and uploads 2, 0.5 and 0.5 MB.
    assert shown["wholeJob"] == "17.3 MB"


def test_an_external_site_fetches_one_model_and_sends_nothing(tmp_path):
    plan = documents(tmp_path, ("evaluation.externalSites=[east]",)).plan()
    megabyte = FirstModel(Layout.of([TensorSpec("w", "F32", (250_000,))]))
    assert traffic(plan, megabyte, {})["wholeJob"] == "15.0 MB"  # 3 models, and 2 sites × 3 rounds × 2 directions
