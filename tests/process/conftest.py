"""Shared fork servers, a finished run, an MLflow server, and a hub with hospitals."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import pytest
from hack.forks import Share, forked_programs, forked_ranks, standing_in
from tests.process.hospital import Hospital
from tests.process.mlflow_proxy import FaultyProxy, mlflow_server
from tests.process.toy_federation import federate

from fedward_cli.local.processes import SERVICES, SHARED_FORKSERVERS, Ports, preloaded_for_task
from fedward_cli.records import Result
from fedward_cli.tracking.track import ENVIRONMENT
from fedward_protocol.tasks import CLASSIFICATION, SEGMENTATION


@pytest.fixture(scope="session", autouse=True)
def toy_servers(share: Share) -> None:
    """Runs fork their aggregator, gateways, agents and programs without torch from servers of this worker."""
    share(SERVICES)
    share([])


@pytest.fixture(scope="session")
def segmentation_server(share: Share) -> None:
    """Each task has its own server, because the programs import different parts of MONAI."""
    share(preloaded_for_task(SEGMENTATION.program))


@pytest.fixture(scope="session")
def classification_server(share: Share) -> None:
    share(preloaded_for_task(CLASSIFICATION.program))


@pytest.fixture(scope="module")
def dataset_server(share: Share) -> Iterator[None]:
    """The module's programs without torch are forks of a server that has imported what reads and splits cases.

    Other modules keep the plain server, because each fork of this one takes longer to end.
    """
    with standing_in(share(["fedward_imaging.programs.cases"]), []):
        yield


@pytest.fixture
def forked(share: Share) -> Iterator[None]:
    """The programs that the test starts by itself are forks, as in a local run. Otherwise they start as in a pod."""
    with forked_programs(share([])):
        yield


@pytest.fixture
def forked_with_torch(share: Share, tmp_path: Path) -> Iterator[None]:
    """Like `forked`, also under torchrun. The segmentation's server has imported torch, and usually runs already."""
    with forked_programs(share(preloaded_for_task(SEGMENTATION.program))), forked_ranks(tmp_path):
        yield


@pytest.fixture
def own_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    """The test's runs start and stop their own fork servers, as a user's do."""
    monkeypatch.delenv(SHARED_FORKSERVERS)


@pytest.fixture(scope="session")
def ran(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Result]:
    """The folder and the result of the toy federation. Tests share it, so copy the folder to change it."""
    folder = tmp_path_factory.mktemp("ran")
    return folder / "out", federate(folder)


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with mlflow_server(tmp_path_factory.mktemp("mlflow")) as address:
        yield address


@pytest.fixture
def proxy(server: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultyProxy]:
    for name, value in {**ENVIRONMENT, "MLFLOW_HTTP_REQUEST_TIMEOUT": "20"}.items():
        monkeypatch.setenv(name, value)
    proxy = FaultyProxy(server)
    proxy.open()
    yield proxy
    proxy.close()


@pytest.fixture
def hospital(tmp_path: Path) -> Iterator[Callable[..., Hospital]]:
    """Return a function that makes the test's hospital, which is stopped at the end."""
    with Ports() as ports, ExitStack() as stack:

        def make(rounds: int = 2, issued_at: datetime | None = None) -> Hospital:
            made = Hospital(tmp_path, ports, rounds, issued_at)
            stack.callback(made.stop)
            return made

        yield make
