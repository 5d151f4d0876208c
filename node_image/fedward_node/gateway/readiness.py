"""What a gateway needs before it can serve a trainer."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from fedward_protocol.pki import Certificate


def find_problem(certificate: Certificate, folders: Mapping[str, Path], now: datetime) -> str | None:
    """Return why no trainer can be served; None if the gateway is ready.

    Args:
        certificate: the site's certificate.
        folders: the folders that must be writable before anything leaves, by name.
        now: the wall clock.
    """
    if problem := certificate.obstacle(now):
        return problem
    for name, folder in folders.items():
        try:
            with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
                file.write(bytes(4096))
        except OSError as error:
            return f"the folder of the {name} cannot be written: {error.strerror}"
    return None
