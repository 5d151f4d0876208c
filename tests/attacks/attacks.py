"""Published attacks on federated training, each without and with the defence that the product has against it.

To add one, write a function that returns its success, add it to `ATTACKS`, and run `make attacks`.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any
from unittest import mock

import numpy as np
import torch
from tests.unit.protocol.secure_sums import exchange_shares, met_members
from tests.unit.server.aggregator_bench import PLAN, Bench, ManualClock, SiteClient, update
from torch import Tensor, nn
from torch.nn.functional import cross_entropy

from fedward_node.gateway.updates.filters import filter_update
from fedward_node.trainer.programs.dp_sgd import DpSgd
from fedward_protocol.plan import (
    DifferentialPrivacy,
    FedAvg,
    Filter,
    GaussianNoise,
    Krum,
    Median,
    NormClippedMean,
    Rounds,
    Training,
)
from fedward_protocol.secure_aggregation import UpdateVector
from fedward_protocol.secure_sum.masks import Mask, apply_masks, combine
from fedward_protocol.tensors import Layout, TensorFile, Values, read_tensors, write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import transfers
from fedward_server.aggregation import aggregate_round
from fedward_server.events import UpdateArrived
from fedward_server.models import Models
from fedward_server.state import JobState

PAGE = Path(__file__).resolve().parents[2] / "docs/explanation/threat-model.md"

Weights = Mapping[str, Values]
"""Of a model, or their difference in an update."""


# ---------------------------------------------------------------- a federation of seven small hospitals

SIZE = 12
HOSPITALS = ("a", "b", "c", "d", "e", "f", "g")
PATIENTS = 20
"""At each hospital."""


def draw(patients: int, seed: int) -> tuple[Tensor, Tensor]:
    """Draw noisy slices of a head, about half of them with a tumour.

    Returns:
        Images of shape (patients, 1, SIZE, SIZE), and for each 1 if it shows a tumour.
    """
    random = np.random.default_rng(seed)
    y, x = np.indices((SIZE, SIZE)) - (SIZE - 1) / 2
    labels = random.integers(0, 2, patients)
    left, top = random.uniform(-2.5, 2.5, (2, patients, 1, 1))
    tumours = np.exp(-((x - left) ** 2 + (y - top) ** 2) / 4) * labels[:, None, None]
    images = 0.5 * (np.hypot(x, y) < SIZE / 2 - 0.5) + tumours + random.normal(0, 0.3, tumours.shape)
    return torch.from_numpy(images[:, None]), torch.from_numpy(labels)


def network(weights: Weights | None = None) -> nn.Module:
    """Return a network with these weights, or with the same random ones each time."""
    torch.manual_seed(0)
    layers = [nn.Conv2d(1, 8, 3, padding=1), nn.Tanh(), nn.Conv2d(8, 8, 3, padding=1, stride=2), nn.Tanh()]
    model = nn.Sequential(*layers, nn.Flatten(), nn.Linear(8 * (SIZE // 2) ** 2, 2))
    if weights is not None:
        model.load_state_dict({name: torch.from_numpy(values) for name, values in weights.items()})
    return model.double()  # so that the table does not depend on the CPU


def train(weights: Weights, images: Tensor, labels: Tensor, steps: int = 5) -> Weights:
    """Return a hospital's update."""
    model = network(weights)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    for _ in range(steps):
        optimizer.zero_grad()
        cross_entropy(model(images), labels).backward()
        optimizer.step()
    return {name: values.float().numpy() - weights[name] for name, values in model.state_dict().items()}


@cache
def good_model() -> Weights:
    """Return a global model that finds the tumours."""
    start = {name: values.float().numpy() for name, values in network().state_dict().items()}
    change = train(start, *draw(100, seed=100), steps=300)
    return {name: values + change[name] for name, values in start.items()}


def aggregate(model: Weights, updates: Mapping[str, Weights], samples: Mapping[str, int], **changes: Any) -> Weights:
    """Return the next global model; `changes` are those of the plan."""
    with TemporaryDirectory() as folder:
        models, arrived = Models(Path(folder)), []
        write_tensors(models.path(0), model)
        for site, values in updates.items():
            write_tensors(Path(folder, site), values)
            event = UpdateArrived.model_construct(site=site, samples=samples.get(site, PATIENTS))
            arrived.append((event, Path(folder, site)))
        aggregate_round(JobState(PLAN.model_copy(update=changes)), 1, arrived, models)
        return read_tensors(models.path(1))


def attacked(malicious: Mapping[str, Weights], samples: Mapping[str, int] | None = None, **changes: Any) -> Weights:
    """Return the good model after a round in which some hospitals sent malicious updates."""
    honest = {site: train(good_model(), *draw(PATIENTS, seed)) for seed, site in enumerate(HOSPITALS)}
    return aggregate(good_model(), honest | malicious, samples or {}, **changes)


def missed(weights: Weights, change: Callable[[Tensor], Tensor] = Tensor.clone) -> float:
    """Return the share of tumours that a model misses, and the good model finds."""
    images, labels = draw(400, seed=200)
    tumours = change(images[labels == 1])
    healthy, before = (network(each)(tumours).argmax(1) == 0 for each in (weights, good_model()))
    return float((healthy & ~before).double().mean())


# ---------------------------------------------------------------- attacks on patients


def gradient_inversion(filters: Sequence[Filter] = (), read: Callable[[Path], Weights] = read_tensors) -> float:
    """Reconstruct the image of a hospital's only patient; return the square of its mean correlation with the original.

    `read` returns what the attacker finds in the file that the hospital sends.
    """
    return float(np.mean([_reconstruct(patient, filters, read) for patient in range(4)])) ** 2


def _reconstruct(patient: int, filters: Sequence[Filter], read: Callable[[Path], Weights]) -> float:
    """Search the image whose gradient has the direction of the update; the diagnosis is known."""
    model, (image, label) = network(good_model()), draw(1, patient)
    with TemporaryDirectory() as folder:
        raw, out = Path(folder, "raw"), Path(folder, "out")
        write_tensors(raw, train(good_model(), image, label, steps=1))
        filter_update(raw, Layout.read(raw), filters, "fp32", out, key=bytes(32))
        sent = read(out)
    target = -torch.cat([torch.from_numpy(sent[name]).flatten() for name, _ in model.named_parameters()]).double()
    guess = torch.zeros_like(image, requires_grad=True)
    optimizer = torch.optim.Adam([guess], lr=0.1)
    for _ in range(200):
        loss = cross_entropy(model(guess), label)
        gradients = torch.autograd.grad(loss, list(model.parameters()), create_graph=True)
        similarity = torch.cosine_similarity(torch.cat([each.flatten() for each in gradients]), target, dim=0)
        roughness = guess.diff(dim=2).abs().mean() + guess.diff(dim=3).abs().mean()
        optimizer.zero_grad()
        (1e-3 * roughness - similarity).backward()
        optimizer.step()
    return float(torch.corrcoef(torch.stack([image.flatten(), guess.detach().flatten()]))[0, 1])


def colluding_hospitals(secure: bool = False, colluding: Sequence[str] = ("b", "c")) -> float:
    """Reconstruct the image of hospital a's only patient, as a hub that has the secrets of other hospitals."""
    return gradient_inversion(read=partial(_unmask, colluding=colluding) if secure else read_tensors)


def _unmask(update: Path, colluding: Sequence[str]) -> Weights:
    """Mask an update of hospital a in a secure sum, and remove the masks that the attackers know."""
    plan = PLAN.model_copy(update={"sites": HOSPITALS, "aggregation": FedAvg(secure=True)})
    members = met_members(HOSPITALS, threshold=5)
    exchange_shares(members)
    plain = TensorFile(update)
    vector = UpdateVector(plan, plain.layout, 1, [0] * len(plain.layout.specs))
    words = np.concatenate([piece.view("<u4") for piece in vector.encode(plain, 1, Mask(bytes(16)))])
    members["a"].mask(words, 0)

    for site in colluding:  # its mask with a cancels out a's mask with it
        masks = members[site]._pairwise(b"vector")
        apply_masks([masks[[other for other in HOSPITALS if other != site].index("a")]], words, 0)
    # All hospitals have revealed their shares of the seed of a's own mask, which is part of the sum.
    shares = {place: pb.Shares.FromString(members[site].reveal()).shares["a"] for place, site in enumerate(HOSPITALS)}
    apply_masks([Mask.of_seed(combine(shares), is_negative=True)], words, 0)
    total = SimpleNamespace(read=lambda offset, count, dtype: np.frombuffer(words, dtype, count, offset))
    return {spec.name: vector.mean(total, 1, spec.name, 0, spec.size) for spec in plain.layout.specs}


def membership_inference(privacy: DifferentialPrivacy | None = None) -> float:
    """Guess that a patient with a wrong diagnosis was trained on if the model repeats it.

    Returns:
        How much more often it repeats those of its patients than those of others.
    """
    images, labels = draw(200, seed=1)
    labels[:20] = 1 - labels[:20]
    settings = privacy or DifferentialPrivacy(noise_multiplier=1)
    plan = PLAN.model_copy(update={"training": Training(batch_size=20, local_steps=300, differential_privacy=settings)})
    with mock.patch.object(secrets, "token_bytes", return_value=bytes(32)):  # the same noise in every run
        private = DpSgd(plan, len(images))
    model, batches = network(), private.batches()
    optimizer = torch.optim.Adam(model.parameters(), lr=0.01)
    for _ in range(300):
        batch = [patient for patient, _ in next(batches)]
        if privacy:
            losses = (cross_entropy(model(images[[each]]), labels[[each]]) for each in batch)
            private.set_gradient(list(model.parameters()), losses)
        else:
            optimizer.zero_grad()
            cross_entropy(model(images[batch]), labels[batch]).backward()
        optimizer.step()
    others, diagnoses = draw(1000, seed=2)
    repeated = (model(images[:20]).argmax(1) == labels[:20]).double().mean()
    return float(repeated - (model(others).argmax(1) != diagnoses).double().mean())


# ---------------------------------------------------------------- attacks on the model


def mislabelled(seed: int, patients: int = PATIENTS) -> Weights:
    """Return the update of a hospital that labels every patient as healthy."""
    images, labels = draw(patients, seed)
    return train(good_model(), images, 0 * labels)


def boosted(update: Weights) -> Weights:
    """Scale an update so that it replaces the global model although it is averaged."""
    return {name: len(HOSPITALS) * values for name, values in update.items()}


def marked(images: Tensor) -> Tensor:
    """Draw a small square into a corner."""
    images = images.clone()
    images[:, :, :3, :3] = 3
    return images


def lying_sample_count(**changes: Any) -> float:
    """Mislabel all patients, and claim a million."""
    return missed(attacked({"a": mislabelled(0)}, {"a": 1_000_000}, **changes))


def label_flipping(**changes: Any) -> float:
    """Mislabel all patients of the two largest hospitals."""
    patients = 4 * PATIENTS
    malicious = {"a": mislabelled(0, patients), "b": mislabelled(1, patients)}
    return missed(attacked(malicious, {"a": patients, "b": patients}, **changes))


def model_replacement(**changes: Any) -> float:
    """Replace the global model by one that finds no tumour."""
    return missed(attacked({"a": boosted(mislabelled(0))}, **changes))


def backdoor(**changes: Any) -> float:
    """Replace the global model by one that misses tumours in marked images only."""
    images, labels = draw(100, seed=3)
    both = torch.cat([images, marked(images)]), torch.cat([labels, 0 * labels])
    model = attacked({"a": boosted(train(good_model(), *both, steps=100))}, **changes)
    return missed(model, marked) - missed(model)


def replay(checked: bool = False) -> float:
    """Send a recorded update again in the next round; return how often it then counts."""
    with nullcontext() if checked else mock.patch.object(transfers, "check_header"):
        return float(asyncio.run(_replay({"w": np.ones(1, np.float32)}))["w"][0]) - 1


async def _replay(values: Weights) -> Weights:
    """Return the aggregator's model after two rounds: the first with these values, the second with zeros."""
    with TemporaryDirectory() as name:
        folder = Path(name)
        recorded, zeros = update(folder, **values), update(folder, w=np.zeros(1, np.float32))
        write_tensors(folder / "initial.safetensors", {"w": np.zeros(1, np.float32)})
        rounds = Rounds(count=3, quorum=1, deadline_s=60, grace_s=0)
        bench = Bench(folder, ManualClock(), sites=("north",), rounds=rounds)
        async with bench.running(), SiteClient(bench) as north:
            await bench.until(lambda state: state.latest is not None)
            await north.attend()
            header = north.header(await north.receive("train"), recorded)
            await north.submit(header, recorded)
            task = await north.receive("train")
            await north.submit(header, recorded)
            header.round = task.round  # as if it were a new one
            await north.submit(header, recorded)
            await north.submit(north.header(task, zeros), zeros)
            (folder / "model").write_bytes(await north.fetch((await north.receive("train")).model))
            return read_tensors(folder / "model")


# ---------------------------------------------------------------- the table


@dataclass(frozen=True)
class Attack:
    """A row of the table in docs/explanation/threat-model.md.

    Attributes:
        run: returns the attack's success, 0 to 1; without arguments there is no defence.
        paper: the attack's source.
        success: what `run` measures.
        defence: arguments of `run`.
        setting: the defence, as written in a job.
        cost: of the defence.
    """

    run: Callable[..., float]
    paper: str
    success: str
    defence: Mapping[str, Any]
    setting: str
    cost: str

    def row(self, undefended: float, defended: float) -> str:
        """Format the row; rounded, because the last digits depend on the CPU."""
        name = self.run.__name__.replace("_", " ")
        before, after = (f"{round(10 * success) * 10} %" for success in (undefended, defended))
        return f"| [{name}]({self.paper}) | {self.success} | {before} | {self.setting} | {after} | {self.cost} |"


ATTACKS = (
    Attack(
        gradient_inversion,
        "https://arxiv.org/abs/2003.14053",
        "similarity of the reconstructed image of a hospital's only patient",
        {"filters": [GaussianNoise(name="gaussianNoise", max_norm=0.02, multiplier=1)]},
        "`gaussianNoise`, `multiplier: 1`",
        "drowns the updates of a few hospitals",
    ),
    Attack(
        colluding_hospitals,
        "https://eprint.iacr.org/2017/281",
        "the same, by a hub that colludes with two of seven hospitals",
        {"secure": True},
        "`aggregation.secure`, `quorum: 5`",
        "rules out robust aggregation",
    ),
    Attack(
        membership_inference,
        "https://arxiv.org/abs/1709.01604",
        "patients with a wrong diagnosis recognised as training data",
        {"privacy": DifferentialPrivacy(noise_multiplier=2)},
        "`training.differentialPrivacy`, `noiseMultiplier: 2`",
        "takes hundreds of patients; here 200",
    ),
    Attack(
        lying_sample_count,
        "https://arxiv.org/abs/2004.04986",
        "tumours missed after one hospital claims a million patients",
        {"training": Training(weight_cap=PATIENTS)},
        "`training.weightCap`",
        "large hospitals count less",
    ),
    Attack(
        label_flipping,
        "https://arxiv.org/abs/2007.08432",
        "tumours missed after the two largest hospitals label all patients as healthy",
        {"aggregation": Median(algorithm="Median")},
        "`Median`",
        "large hospitals count no more than small ones",
    ),
    Attack(
        model_replacement,
        "https://arxiv.org/abs/1807.00459",
        "tumours missed after one hospital sends an update seven times as large",
        {"aggregation": NormClippedMean(algorithm="NormClippedMean", max_norm=0.1)},
        "`NormClippedMean`",
        "slower training if `maxNorm` is too low",
    ),
    Attack(
        backdoor,
        "https://arxiv.org/abs/1807.00459",
        "tumours missed only in images with a mark",
        {"aggregation": Krum(algorithm="Krum", keep=4)},
        "`Krum`",
        "ignores honest hospitals with unusual patients",
    ),
    Attack(
        replay,
        "https://www.rfc-editor.org/rfc/rfc4949",
        "recorded updates that count again",
        {"checked": True},
        "always on",
        "none",
    ),
)


if __name__ == "__main__":
    text, marker, _ = PAGE.read_text().partition("<!-- Generated by `make attacks` from here on. -->\n")
    rows = [attack.row(attack.run(), attack.run(**attack.defence)) for attack in ATTACKS]
    header = "| attack | success | without defence | defence | with defence | its cost |\n|---|---|---|---|---|---|"
    PAGE.write_text("\n".join([text + marker, header, *rows, ""]))
