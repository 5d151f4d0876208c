"""Screen and aggregate synthetic updates."""

import numpy as np
from tests.unit.protocol.updates import encode_update
from tests.unit.server.aggregator_bench import PLAN, update_arrived

from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_server import events
from fedward_server.aggregation import aggregate_round
from fedward_server.models import Models
from fedward_server.transitions import apply, begin


def sent(norm, *filters, epsilon=0.0, **changes):
    unused = {"delta": 0, "spent_epsilon": 0, "meaningful": False, "nbytes_in": 0, "filter_seconds": 0}
    return {"norm": norm, "release": events.Release(filters=filters, epsilon=epsilon, **unused), **changes}


class Rounds:
    """Aggregates made-up updates of one tensor, without a network."""

    def __init__(self, folder, sites, size, count=99, **changes):
        planned = PLAN.rounds.model_copy(update={"count": count})
        self.state = begin(PLAN.model_copy(update={"sites": sites, "rounds": planned, **changes}))
        self.folder, self.models = folder, Models(folder / "models")
        write_tensors(folder / "initial", {"w": np.zeros(size, "f4")})
        self.record(events.ModelMade(at=0, model=self.models.adopt(folder / "initial"), seconds=0, shares={}))
        self.record(events.TrainingStarted(at=0))

    def record(self, event):
        self.state = apply(self.state, events.from_json(events.to_json(event)))

    def train(self, rows, cases=None):
        number, sites, arrived = self.state.round, self.state.plan.sites, []
        for site, row, count in zip(sites, rows, cases or [4] * len(rows), strict=True):
            write_tensors(self.folder / "plain", {"w": np.asarray(row, "f4")})
            plain = TensorFile(self.folder / "plain")
            encode_update(self.folder / site, plain, plain.layout, "fp32")
            event = update_arrived(site, round=number, norm=float(np.linalg.norm(row)), samples=count, steps=count)
            arrived.append((event, self.folder / site))
            self.record(event)
        self.record(events.RoundClosed(at=0, round=number, counted=dict.fromkeys(sites, b""), missing=(), why=""))
        made = aggregate_round(self.state, number, arrived, self.models)
        model = events.Model(round=number, digest=made.model.digest, nbytes=made.model.nbytes)
        self.record(events.ModelMade(at=0, model=model, seconds=0, shares=made.shares, measures=made.measures))
        return made.measures

    def named(self):
        conducts = self.state.conducts.items()
        return [(site, each.code, each.rounds) for site, conduct in conducts for each in conduct.verdicts]
