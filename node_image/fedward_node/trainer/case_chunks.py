"""Cut the scores of single cases into chunks for the gateway, because those of a large site exceed a message."""

from __future__ import annotations

import logging

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import CHUNK
from fedward_protocol.wire import federation_pb2 as pb

_ONE_MESSAGE_NBYTES = 4_100_000
"""The size of the scores that surely fit the 4 MiB of a gRPC message."""
_NO_CHUNKS = "the site's gateway is too old for the scores of so many cases; upgrade the site"

_log = logging.getLogger(__name__)


def detach_cases(report: pb.Evaluation | pb.UpdateReport, welcome: pb.Welcome) -> list[bytes]:
    """Remove the single cases from a report that is too large, and return them as chunks to send before it.

    A gateway that reads no chunks gets the exact scores without the cases, and so without subgroups.

    Raises:
        RefusedError: TRAINING_FAILED if such a gateway needs the cases to compute noisy scores.
    """
    summaries = report.summaries
    if not summaries.HasField("cases") or report.ByteSize() <= _ONE_MESSAGE_NBYTES:
        return []
    content = summaries.cases.SerializeToString()
    summaries.ClearField("cases")
    if welcome.takes_cases_chunks:
        return [content[start : start + CHUNK] for start in range(0, len(content), CHUNK)]
    if not (summaries.moments or summaries.histograms):
        raise RefusedError(Reason.TRAINING_FAILED, _NO_CHUNKS)
    _log.warning("there are no results by subgroup: %s", _NO_CHUNKS)
    return []
