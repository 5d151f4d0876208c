"""Run a study with the `fedward` command, as a user would."""

import json
import os
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from hack.forks import python, shared_servers
from hack.kube.waiting import wait_until
from tests.process.frameworks.sites import installed
from tests.studies.factors import Study
from tests.studies.hospitals import sites_of, write_hospital
from tests.studies.jobs import absences_of, settings_of, write_study_job

from fedward_cli.local.processes import SERVICES, preloaded_for_task
from fedward_protocol.tasks import BUNDLE_PROGRAM, CLASSIFICATION, SEGMENTATION

_COMMAND = (
    "fedward_cli.main",
    "fedward_cli.local.run",
    "fedward_cli.local.compare.comparing",
    "fedward_imaging.survey",
    "fedward_server.export",
    "huggingface_hub.file_download",
    "tensorboard.summary",
)
_PROGRAMS = {
    "pictures": preloaded_for_task(SEGMENTATION.program),
    "ct": preloaded_for_task(SEGMENTATION.program),
    "head": preloaded_for_task(CLASSIFICATION.program),
    "finetuned": preloaded_for_task(CLASSIFICATION.program),
    "program": preloaded_for_task("torch"),
    "lightning": ["lightning", *preloaded_for_task("torch")],
    "bundle": [BUNDLE_PROGRAM, *preloaded_for_task("monai")],
}
"""The modules that a run of each task looks for in a fork server."""
BASELINES = {"pooled": {}, "single": {"training": "alone", "site": "north"}}
_PATIENCE_S = 600


@contextmanager
def runner_in(root, *, has_lightning=True):
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        if has_lightning:
            offline = os.environ.get("HF_HUB_OFFLINE", "0")
            stack.enter_context(installed(root / "packages", "newest"))
            # That keeps Transformers offline, but the built-in tasks may still have to download their weights.
            os.environ["HF_HUB_OFFLINE"] = offline
        patch.setenv("PYTHONPATH", str(Path(__file__).with_name("startup")), prepend=os.pathsep)
        with shared_servers() as share:
            yield Runner(root, share)


class Runner:
    """Runs each study once, in a folder of its name below `root`. One that has ended there does not run again."""

    def __init__(self, root, share):
        self._root = root
        self._share = share

    def run(self, study):
        """Return the study's folder. It has `data`, `out`, the command's output `printed.txt`, and its `exit-code`."""
        folder = self._root / str(study)
        if (folder / "exit-code").exists():
            return folder
        for modules in (SERVICES, _COMMAND, _PROGRAMS[study.task]):
            self._share(modules)
        shutil.rmtree(folder, ignore_errors=True)
        for site in sites_of(study):
            write_hospital(folder / "data" / site, study)
        options = write_study_job(folder, study)
        if study.start == "initial":
            (folder / "earlier").symlink_to(self.run(self._earlier(study)) / "out")
        (folder / "exit-code").write_text(str(self._train(study, folder, options)))
        return folder

    def _earlier(self, study):
        """Return the study that makes the initial model from other patients. Private tasks have their own networks."""
        plain = Study(study.task, seed=1)
        return replace(plain, protection="private") if study.protection == "private" and study.is_built_in else plain

    def _train(self, study, folder, options):
        rounds = settings_of(study)["rounds.count"]
        absences = absences_of(study)
        variables = {"STUDY_ABSENCES": json.dumps(absences)}
        if study.start == "compared":
            (folder / "variants.yaml").write_text(json.dumps({"federated": {}, **BASELINES}))
            return self.start(folder, "compare", "--variants=variants.yaml", *options, **variables).wait()
        if study.start == "resumed":
            self._kill_in_round(folder, rounds // 2 + 1, options, variables)
        if study.start == "extended" and (
            code := self.start(folder, "run", f"--rounds={2 * rounds // 3}", *options, **variables).wait()
        ):
            return code
        return self.start(folder, "run", *options, **variables).wait()

    def _kill_in_round(self, folder, number, options, variables):
        halted = folder / "halted"
        halting = {"STUDY_HALT_ROUND": str(number), "STUDY_HALTED": str(halted)}
        with self.start(folder, "run", *options, **halting, **variables) as run:
            try:
                wait_until("the run halts", lambda: halted.exists() or run.poll() is not None, _PATIENCE_S)
            finally:
                run.kill()
        assert halted.exists(), (folder / "printed.txt").read_text()
        wait_until("its aggregator has ended", lambda: not Path("/proc", halted.read_text(), "cwd").exists())

    def start(self, folder, command, *options, **variables):
        with (folder / "printed.txt").open("a") as printed:
            return subprocess.Popen(
                [*python(_COMMAND), "fedward_cli.main", command, "job.yaml", "--out=out", *options],
                cwd=folder,
                env=os.environ | {"STUDY_TRAINED": str(folder / "trained.txt"), **variables},
                stdin=subprocess.DEVNULL,
                stdout=printed,
                stderr=subprocess.STDOUT,
            )
