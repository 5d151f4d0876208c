"""Send the site's local layers and scores to the gateway, because the trainer's state is deleted with its job."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import grpc

from fedward_node.trainer.session import GatewayClient, explain
from fedward_protocol.backoff import Backoff
from fedward_protocol.files import digest_file, write_file
from fedward_protocol.kept_models import CASES, GRID, LABELS, LOCAL, SCORES, Grid, Score, Scores
from fedward_protocol.label_check.findings import findings_path
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import CHUNK
from fedward_protocol.wire import federation_pb2 as pb

_TRIES = 20
"""How often sending a file is tried. With the usual pauses, this lasts about as long as a gateway's restart."""

_log = logging.getLogger(__name__)


class Handover:
    """Sends the gateway the files that it requests at a job's end, to be stored with the final model.

    A failure is only logged, because the job has completed anyway.

    Args:
        state: the trainer's state folder; the program's own is `program` in it.
        backoff: the pauses between tries.
        data: the dataset's folder, if its "resampleTo" is to be stored with the model.
    """

    def __init__(self, gateway: GatewayClient, state: Path, backoff: Backoff, data: Path | None = None) -> None:
        self._data = data
        self._gateway = gateway
        self._state = state
        self._backoff = backoff

    async def run(self, finish: pb.Finish, evaluations: Mapping[str, pb.Evaluation | None], table: Path | None) -> None:
        """Send the gateway those of the site's files that it requests in `finish`, to store with the final model.

        They can be the layers in `model.local`, the model's `evaluations` by split, the `table` of each case's scores,
        the findings about doubtful labels, and the channel that gives the grid.
        """
        model_round = finish.model.round
        try:
            if LOCAL in finish.kept_files:
                await self._send_local(model_round)
            if SCORES in finish.kept_files and (scores := _scores(evaluations)).root:
                write_file(self._state / SCORES, scores.model_dump_json(indent=2) + "\n")
                await self._send(SCORES, self._state / SCORES, model_round)
            if CASES in finish.kept_files and table is not None:
                await self._send(CASES, table, model_round)
            if LABELS in finish.kept_files and findings_path(self._state).exists():
                await self._send(LABELS, findings_path(self._state), model_round)
            if GRID in finish.kept_files and self._data is not None:
                await self._send_grid(self._data, model_round)
        except OSError as error:
            _log.error("the site's own files are not kept with the model: %s", error)

    async def _send_grid(self, data: Path, model_round: int) -> None:
        if channel := await asyncio.to_thread(_grid_channel, data):
            write_file(self._state / GRID, Grid(resample_to=channel).model_dump_json(by_alias=True) + "\n")
            await self._send(GRID, self._state / GRID, model_round)

    async def _send_local(self, model_round: int) -> None:
        paths = (self._state / "program").glob(f"local-{'[0-9]' * 5}.safetensors")
        files = {int(path.stem.removeprefix("local-")): path for path in paths}
        if not files:
            _log.warning("this site has trained no values of model.local, so its copy of the model is incomplete")
            return
        # A site that joined after the final model's round has only later values.
        chosen = max((each for each in files if each <= model_round), default=min(files))
        await self._send(LOCAL, files[chosen], chosen)

    async def _send(self, name: str, path: Path, round_number: int) -> None:
        found = await asyncio.to_thread(digest_file, path)
        file = pb.ModelRef(round=round_number, digest=found.digest, nbytes=found.nbytes)
        for failures in range(1, _TRIES + 1):
            try:
                await self._gateway.keep_file(self._gateway.read_token(), _parts(name, file, path))
                return
            except (RefusedError, grpc.aio.AioRpcError) as error:
                refused = explain(error)
            if refused.reason is not Reason.HUB_UNREACHABLE:
                break
            await asyncio.sleep(self._backoff.after(failures))
        _log.error("%s is not kept with the model: %s", name, refused, extra={"reason": refused.reason.value})


def _grid_channel(data: Path) -> str:
    from fedward_imaging.datasets import Snapshot

    try:
        return Snapshot.take(data).description.grid_channel
    except RefusedError:  # the dataset has changed since the training read it
        return ""


def _scores(evaluations: Mapping[str, pb.Evaluation | None]) -> Scores:
    splits: dict[str, dict[str, Score]] = {}
    for split, evaluation in evaluations.items():
        for name, metric in sorted(evaluation.metrics.items()) if evaluation is not None else ():
            if metric.count:
                splits.setdefault(split, {})[name] = Score(mean=metric.sum / metric.count, count=metric.count)
    return Scores(splits)


async def _parts(name: str, announced: pb.ModelRef, path: Path) -> AsyncIterator[pb.OwnFilePart]:
    yield pb.OwnFilePart(name=name, file=announced)
    with path.open("rb") as file:
        for offset in range(0, announced.nbytes, CHUNK):
            yield pb.OwnFilePart(chunk=pb.Chunk(offset=offset, data=file.read(CHUNK)))
