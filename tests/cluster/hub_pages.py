"""Type the commands of the pages for a hub's administrator, with the names of a test's federation."""

import re

from hack.federation import helm
from hack.federation.commands import environment
from tests import tutorials

FIRST_HOSPITAL = "tutorials/hub-first-hospital.md"
CONFIGURING, OPERATING = "how-to/hub-admin.md", "how-to/operate-a-hub.md"


def write_hub_values(folder):
    """Write the `hub.yaml` with which the manual installs a hub."""
    (folder / "hub.yaml").write_text(*tutorials.yaml_blocks(FIRST_HOSPITAL, "2. Install the hub"))


def type_commands(federation, page, heading, only=slice(None), names=None, *, plane=None, namespace=None, answer="y"):
    """Run some commands of a section in the federation's folder, and return what they printed.

    `names` replaces words of the page, and `answer` is the reply to each question.
    """
    plane, namespace = plane or federation.hub, namespace or federation.system
    lines = tutorials.commands(page, heading)[only]
    assert lines
    changes = {
        r"-n fedward\b": f"-n {namespace}",
        r"^fedward (invite \w+|authority \w+|dump)": rf"\g<0> -n {namespace}",
    }
    changes |= {rf"\b{re.escape(word)}\b": name for word, name in (names or {}).items()}
    for pattern, replacement in changes.items():
        lines = [re.sub(pattern, replacement, line) for line in lines]
    for folder in ("charts", "cli"):
        if not (federation.folder / folder).exists():
            (federation.folder / folder).symlink_to(helm.ROOT / folder)
    answering = f'fedward() {{ command fedward "$@" <<< {answer}; }}'
    return tutorials.run([answering, *lines], federation.folder, **environment(plane))
