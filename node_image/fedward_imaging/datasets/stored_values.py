"""Read from dataset.json what the mask files hold, for jobs that open them without Fedward's readers."""

from __future__ import annotations

from pathlib import Path

from fedward_imaging.datasets.description import find_description
from fedward_imaging.datasets.files import walk
from fedward_imaging.datasets.legend.declared import BACKGROUND, colour_text, read_declared
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import RefusedError


def stored_values(root: Path) -> dict[str, frozenset[str]]:
    """Return the numbers or colours of each declared label and of the background; nothing without a declaration."""
    try:
        description = find_description(root, walk(root)[0])
        _, legend = read_declared(description.document.get("labels"))
    except RefusedError:  # the folder may have a layout that only the job's own code reads
        return {}
    # The description numbers colours, and exchanges the background's value with 0.
    exchanged = {0: description.background, description.background: 0}
    found = {}
    for name, values in {BACKGROUND: frozenset({0}), **description.labels}.items() if description.labels else ():
        colours = [colour_text(colour) for colour, value in legend.colours if value in values]
        found[label_name(name)] = frozenset(colours or (str(exchanged.get(value, value)) for value in values))
    return found
