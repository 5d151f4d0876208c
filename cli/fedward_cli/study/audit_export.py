"""Copy an audit log, verify it against the last export, and write its summary."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from fedward_cli.cluster.gateway import copy_log
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import output_folder
from fedward_cli.study.audit_summary import describe_site_event, write_summary
from fedward_node.gateway.audit_log.audit import Verification, read_genesis, verify


def export_log(source: Path | str | None, out: Path, head: str | None) -> Verification:
    """Export a site's audit log and its summary to `out`, and return the result of verifying the log.

    `source` is an audit folder, or the namespace of a gateway. `head` is the hash of the last known entry.

    A log that is not intact is exported too, as evidence, but it never replaces an earlier export.

    Raises:
        InputError, ClusterError: there is no log, or `out` has one that was archived since.
    """
    with TemporaryDirectory(prefix="fedward-") as name:
        copy = Path(name)
        if isinstance(source, Path):
            _copy_files(source, copy)
        else:
            copy_log(source, copy)
        if not any(copy.iterdir()):
            raise InputError(f"{source or 'the gateway'}: has no audit log; name one site's, such as OUT/audit/SITE")
        earlier = verify(out)
        verdict = verify(copy, head)
        if verdict.is_intact and earlier.records:
            verdict = verify(copy, earlier.head)
            if verdict.broken:
                _refuse_next_chain(copy, out, earlier.head)
        if verdict.broken:
            verdict = replace(verdict, broken=verdict.broken.replace(f"{copy}/", ""))
        if verdict.broken and earlier.records:
            return replace(
                verdict, broken=f"{verdict.broken}; the earlier export in {out} is kept, so use another --out"
            )
        with output_folder(out):
            _copy_files(copy, out)
            write_summary(copy, verdict, out)
    return verdict


def _refuse_next_chain(log: Path, out: Path, head: str) -> None:
    """Raise an InputError if `log` is the successor of the audit log that was last exported to the folder `out`.

    A gateway begins such a successor, with a new hash chain, when its log is archived.
    """
    genesis, earlier = read_genesis(log), read_genesis(out)
    if genesis and earlier and genesis.follows and genesis.follows["chain"] == earlier.chain:
        raise InputError(
            f"--out {out}: has an earlier chain of the log, so use another folder. "
            f"{genesis.time[:10]}: {describe_site_event('genesis', genesis.facts)} "
            f"Check that nothing of your export is missing there with: fedward audit verify ARCHIVE --head {head}"
        )


def _copy_files(source: Path, target: Path) -> None:
    for path in source.glob("*.jsonl"):
        shutil.copyfile(path, target / path.name)
