"""Import a dataset with an earlier release."""

import subprocess

from tests import releases


def import_with(version, source, out, state, *options):
    command = [*releases.FEDWARD, "data", "import", source, out, "--state", state, "--workers=1", *options]
    subprocess.run(command, env=releases.environment(releases.VERSIONS[version]), check=True, capture_output=True)
