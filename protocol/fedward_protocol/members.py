"""Which certificates of a job's sites are valid. The hub's operator writes this, and the aggregator enforces it."""

from __future__ import annotations

from pydantic import BaseModel, ConfigDict

from fedward_protocol.wire import federation_pb2 as pb

FILE = "members.json"
"""The file beside an aggregator's certificate, so that it applies before the operator has connected."""


class Members(BaseModel):
    """The sites of a job that are members of the federation.

    Attributes:
        at: when the operator observed this, in Unix seconds.
        since: when each member joined, in Unix seconds. A site that is missing has no valid certificate.
    """

    model_config = ConfigDict(frozen=True)

    at: float
    since: dict[str, int]

    def accepts(self, site: str, issued_at: float) -> bool:
        """Return whether `site` is a member, and had joined by the Unix time when its certificate was issued."""
        return site in self.since and issued_at >= self.since[site]

    def message(self) -> pb.Members:
        return pb.Members(at=self.at, since=self.since)

    @classmethod
    def read(cls, message: pb.Members) -> Members:
        return cls(at=message.at, since=dict(message.since))
