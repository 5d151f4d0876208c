"""The error for DICOM that cannot be used."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import contextmanager

CUT_SHORT = "a file is cut short; copy or export it again"


class DicomError(Exception):
    """A file or series cannot be used. The message has cause and remedy, and names no file or patient."""


@contextmanager
def parsing() -> Iterator[None]:
    """Turn whatever a damaged file raises into a DicomError, and hide pydicom's warnings, which quote headers."""
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    except DicomError:
        raise
    except PermissionError as error:
        raise DicomError("a file may not be read; correct its permissions") from error
    except MemoryError as error:
        raise DicomError("a series does not fit into memory; allow more memory") from error
    except Exception as error:
        raise DicomError(f"a file is cut short or damaged ({type(error).__name__}); copy or export it again") from error
