"""Print the option with which `make demo` works offline; nothing if the pretrained weights are available.

The argument is the demo's output folder. A run that has begun there keeps its network.
"""

from __future__ import annotations

import sys
from pathlib import Path

from fedward_cli.jobs.automatic import has_begun
from fedward_cli.records import read_configuration
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.networks.table import DEFAULT_SLICE_NETWORK
from fedward_protocol.reasons import RefusedError

OFFLINE = "ResNetUNet"


def names_network(out: Path) -> bool:
    if has_begun(out):
        configuration = read_configuration(out)
        return configuration is not None and "network" in configuration.given["model"]
    try:
        find_weights(DEFAULT_SLICE_NETWORK.required_weights)
    except RefusedError as refused:
        sys.stderr.write(f"The demo trains a {OFFLINE} from random weights, because {refused.detail}.\n")
        return True
    return False


if __name__ == "__main__" and names_network(Path(sys.argv[1])):
    sys.stdout.write(f"--set=model.network.name={OFFLINE}")
