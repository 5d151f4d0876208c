"""Statistics of a made-up dataset."""

import hashlib

from fedward_protocol.datasets.statistics import Statistics


def statistics(labels=2, digits=8, **changes):
    """Return statistics whose label names have so many hexadecimal digits that do not compress."""
    names = [hashlib.sha256(str(number).encode()).hexdigest()[:digits] for number in range(labels)]
    document = {
        "format": "decathlon",
        "cases": 115,
        "patients": 100,
        **dict.fromkeys(("spacing", "fineSpacing", "coarseSpacing"), (1.0, 1.0, 1.0)),
        "extent": (35.0, 50.0, 35.0),
        "nonzeroFraction": 1.0,
        "channels": [{"name": "MRI", "hounsfield": False, "mean": 50, "std": 10, "lower": 20, "upper": 90}],
        "labels": [
            {"name": f"part_{name}", "value": value, "cases": 20 + int(name, 16) % 90}
            for value, name in enumerate(names, 1)
        ],
        "overlapping": False,
    }
    return Statistics.model_validate(document | changes)
