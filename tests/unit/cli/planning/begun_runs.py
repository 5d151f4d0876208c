"""Begin a local run without training."""

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job, sourceless_spec
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import begin


def start(tmp_path, *overrides):
    folder = Folder(tmp_path / "out")
    folder.make()
    job = load_job(None, overrides, {"north": tmp_path / "north"}, spec=sourceless_spec(folder.out))
    return begin(folder, configure_job(job, print, folder.out))
