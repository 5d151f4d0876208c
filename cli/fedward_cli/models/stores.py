"""Read a site's model store: in the gateway's pod, or a copy of it on this machine."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from fedward_cli.cluster.gateway import find_gateway
from fedward_cli.cluster.kubectl import ClusterError, ForbiddenError, kubectl, piped, within
from fedward_cli.errors import InputError
from fedward_protocol.kept_models import RECEIPT, Listing, Receipt, list_models

_PROGRAM = ("python3", "-m", "fedward_node.gateway.models", "/state/models")
_TRIES = 3


@dataclass(frozen=True, slots=True)
class FolderStore:
    """The folder `models` of a gateway's state."""

    root: Path

    def listing(self) -> Listing:
        return list_models(self.root)

    def copy(self, receipt: Receipt, name: str, out: IO[bytes]) -> None:
        with (self.root / receipt.plan_digest / name).open("rb") as file:
            shutil.copyfileobj(file, out)


@dataclass(frozen=True, slots=True)
class GatewayStore:
    """Reads the models that a running gateway keeps, by running a command in its pod with `kubectl exec`.

    The gateway does not serve them on a port, because trainers could reach that port too.
    """

    pod: str
    namespace: str | None

    def listing(self) -> Listing:
        try:
            return Listing.model_validate_json(kubectl(self._command()))
        except ValueError as error:
            raise ClusterError("the gateway's list cannot be read; use the fedward command of its release") from error
        except ClusterError as error:
            if "No module named" in str(error):
                raise ClusterError("this gateway's release keeps no models; upgrade the site's chart") from error
            raise

    def copy(self, receipt: Receipt, name: str, out: IO[bytes]) -> None:
        """Copy a file; resume where the stream breaks, which kubectl does not always report."""
        cause = "it ended early"
        failures = 0
        while (offset := out.tell()) < receipt.files[name].nbytes:
            if failures == _TRIES:
                raise ClusterError(f"{name} cannot be copied from the pod {self.pod}: {cause}")
            command = self._command("--plan", receipt.plan_digest, "--file", name, "--offset", str(offset))
            try:
                with piped(command) as stream:
                    shutil.copyfileobj(stream, out)
            except ForbiddenError:
                raise
            except ClusterError as error:
                cause = str(error)
            failures = 0 if out.tell() > offset else failures + 1

    def _command(self, *options: str) -> list[str]:
        return ["exec", self.pod, *within(self.namespace), "-c", "gateway", "--", *_PROGRAM, *options]


Store = FolderStore | GatewayStore


def open_store(namespace: str | None, folder: Path | None) -> Store:
    """Find the store in a folder if one is given, else that of the namespace's gateway.

    Raises:
        InputError, ClusterError: there is none.
    """
    if folder is not None and namespace is not None:
        raise InputError("--from and --namespace both name the store; give one of them")
    if folder is not None:
        for root in (folder / "models", folder):
            if any(root.glob(f"*/{RECEIPT}")):
                return FolderStore(root)
        raise InputError(
            f"--from {folder}: has no kept models; name a gateway's state folder, or a copy of it. "
            "After a local run without model.local, use the run's own folder as the model"
        )
    if pod := find_gateway(namespace):
        return GatewayStore(pod, namespace)
    where = f"the namespace {namespace}" if namespace else "kubectl's default namespace"
    raise ClusterError(f"no gateway runs in {where}; name the site's namespace with -n, or a backup with --from")
