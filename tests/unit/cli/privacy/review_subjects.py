"""Build the jobs that a hospital reviews."""

from dataclasses import replace

from tests.unit.operator.site.conftest import plan_for, policy

from fedward_cli.study.subject import Subject
from fedward_operator.api.job import Resources
from fedward_protocol.plan import Model, Script

NOISE = {"name": "gaussianNoise", "maxNorm": 1, "multiplier": 10}
JOB = {"job": "research/liver", "job_uid": "uid-1", "dataset": "liver"}


def subject(plan=None, rules=None, **fields):
    given = Subject(plan or plan_for(), "north", rules or policy(), None, Resources(), "waits for your approval")
    return replace(given, **fields)


def script(**files):
    return Model(script=Script(files={"train.py": "import fedward\n", **files}))
