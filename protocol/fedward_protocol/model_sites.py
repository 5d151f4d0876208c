"""The sites of a model, which can be fewer than those of its job. The aggregator determines them."""

from __future__ import annotations

from pydantic import ConfigDict, Field, NonNegativeInt

from fedward_protocol.plan import Frozen, Plan
from fedward_protocol.wire import federation_pb2 as pb


class ModelSites(Frozen):
    """Which of a job's training sites have made a model and scored it. No site has made the model of round 0.

    Attributes:
        trained: The sites whose updates were aggregated in the round that made the model.
        missing: The job's other training sites, each with the last earlier round that it trained in, or 0.
        scored: The sites whose validation patients are behind the model's score.
    """

    model_config = ConfigDict(extra="ignore")

    trained: tuple[str, ...] = ()
    missing: dict[str, NonNegativeInt] = Field({})
    scored: tuple[str, ...] = ()

    @classmethod
    def read(cls, message: pb.ModelSites, plan: Plan) -> ModelSites:
        """Read a message, in the plan's order of sites. Names that the plan lacks are dropped."""
        sites = plan.training_sites
        return cls(
            trained=tuple(site for site in sites if site in message.trained),
            missing={site: message.missing[site] for site in sites if site in message.missing},
            scored=tuple(site for site in sites if site in message.scored),
        )

    def message(self) -> pb.ModelSites:
        """Return the form in which the aggregator sends this record."""
        return pb.ModelSites(trained=self.trained, missing=self.missing, scored=self.scored)
