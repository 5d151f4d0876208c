"""The comparison with a release finds what would stop a program, and follows the tables of moved names."""

import pytest
from hack.compatibility import find_breaks, load

RUN = "def run(program, rounds=5): ...\n"
BASE = "class Base(Exception): ...\n"
CHILD = "class Child(Base): ...\n"


def packages(tree, files):
    for name, code in files.items():
        path = tree / "source" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(code)
        for package in path.parents[: name.count("/")]:
            (package / "__init__.py").touch()
    return load(tree)


@pytest.mark.parametrize(
    ("released", "current", "broken"),
    [
        ({"fedward_cli/api.py": RUN}, {"fedward_cli/api.py": "def run(program, rounds=5, seed=0): ..."}, []),
        ({"fedward_cli/api.py": RUN}, {"fedward_cli/api.py": "def run(program): ..."}, ["fedward_cli.api.run"]),
        ({"fedward_cli/api.py": RUN}, {"fedward_cli/api.py": RUN.replace("5", "6")}, ["fedward_cli.api.run"]),
        ({"fedward_cli/other.py": RUN}, {"fedward_cli/other.py": RUN.replace("5", "6")}, []),
        ({"fedward_cli/other.py": RUN}, {"fedward_cli/other.py": ""}, ["fedward_cli.other.run"]),
        ({"fedward_cli/other.py": RUN}, {"fedward_cli/new.py": RUN}, ["fedward_cli.other"]),
        ({"fedward_cli/other.py": "def _run(): ..."}, {"fedward_cli/other.py": ""}, []),
        ({"fedward_cli/other.py": RUN}, {"fedward_cli/other.py": RUN.replace("run", "start") + "run = start"}, []),
        ({"fedward_cli/saving.py": RUN}, {"fedward_cli/jobs/saving.py": RUN}, []),
        ({"fedward_cli/saving.py": RUN}, {"fedward_cli/jobs/saving.py": "def run(): ..."}, ["fedward_cli.saving.run"]),
        (
            {"fedward_operator/kube/client.py": "Object = dict"},
            {"fedward_operator/kube/client.py": "", "fedward_operator/manifests.py": "Manifest = dict"},
            [],
        ),
        (
            {"fedward_operator/kube/client.py": "Object = dict"},
            {"fedward_operator/kube/client.py": "", "fedward_operator/manifests.py": ""},
            ["fedward_operator.kube.client.Object"],
        ),
        (
            {"fedward_cli/other.py": BASE + CHILD},
            {"fedward_cli/other.py": "from fedward_cli.errors import Base\n" + CHILD, "fedward_cli/errors.py": BASE},
            [],
        ),
        ({"fedward_cli/saving.py": BASE + CHILD}, {"fedward_cli/jobs/saving.py": BASE + CHILD}, []),
        (
            {"fedward_cli/other.py": BASE + CHILD},
            {"fedward_cli/other.py": BASE + "class Child: ..."},
            ["fedward_cli.other.Child"],
        ),
    ],
)
def test_only_a_change_that_can_stop_a_program_is_a_break(tmp_path, released, current, broken):
    breaks = find_breaks(packages(tmp_path / "released", released), packages(tmp_path / "current", current))
    assert sorted({each.name for each in breaks}) == broken
