"""Cut the scores of single cases into chunks for the gateway, because those of a large site exceed a message."""

from __future__ import annotations

from fedward_protocol.tensors import CHUNK
from fedward_protocol.wire import federation_pb2 as pb

_ONE_MESSAGE_NBYTES = 4_100_000
"""The size of the scores that surely fit the 4 MiB of a gRPC message."""


def detach_cases(report: pb.Evaluation | pb.UpdateReport) -> list[bytes]:
    """Remove the single cases from a report that is too large, and return them as chunks to send before it."""
    summaries = report.summaries
    if not summaries.HasField("cases") or report.ByteSize() <= _ONE_MESSAGE_NBYTES:
        return []
    content = summaries.cases.SerializeToString()
    summaries.ClearField("cases")
    return [content[start : start + CHUNK] for start in range(0, len(content), CHUNK)]
