"""The README's job with its commands, and the manual's policy, read from those pages."""

import re
import shlex

import yaml
from hack.releases import ROOT
from tests.tutorials import yaml_blocks


def documented_policy():
    return yaml.safe_load(yaml_blocks("hospital-first-job.md", "4. Write the policy")[0])["policy"]


def documented_job():
    return next(yaml.safe_load(block) for block in yaml_blocks("../README.md") if "kind: FederatedJob" in block)


def documented_command(name):
    """Return the arguments of the README's `fedward NAME` for its job on a cluster."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (line,) = re.findall(rf"^fedward ({name} .*)", readme, re.MULTILINE)
    return shlex.split(line, comments=True)
