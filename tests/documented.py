"""The manual's automatic job with its commands, and its policy, read from those pages."""

import shlex

import yaml
from tests.tutorials import commands, yaml_blocks


def documented_policy():
    return yaml.safe_load(yaml_blocks("hospital-first-job.md", "4. Write the policy")[0])["policy"]


def documented_job():
    return yaml.safe_load(yaml_blocks("how-to/cluster-job.md", "Let the hub choose the settings")[0])


def documented_command(name):
    """Return the arguments of the manual's `fedward NAME`, for the documented job."""
    lines = [*commands("submit-a-job.md"), *commands("how-to/approving.md", "Approve a study once")]
    (line,) = [each for each in lines if each.startswith(f"fedward {name} ")]
    _, _, _, *options = shlex.split(line, comments=True)
    return [name, documented_job()["metadata"]["name"], *options]
