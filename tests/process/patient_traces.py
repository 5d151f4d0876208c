"""Find the patients that a run trained on, and the files that name them."""

import gzip
import re
from contextlib import suppress
from pathlib import Path

from fedward_protocol.splits import reserve_for_test, validation_patients

ANY_PATIENT = r"patient-\d"


def training_patients(count):
    everyone = {f"patient-{number}" for number in range(count)}
    others = everyone - validation_patients(everyone, everyone, 0.2, 0)
    training = others - reserve_for_test(others, everyone, round(0.2 * count), 0)
    return {int(name.removeprefix("patient-")) for name in training}


LEAVING = min(training_patients(20))


def files_naming(root, pattern):
    found = []
    for path in filter(Path.is_file, root.rglob("*")):
        with suppress(FileNotFoundError):  # a running gateway has removed a temporary file
            content = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
            if re.search(pattern.encode(), content):
                found.append(path)
    return found
