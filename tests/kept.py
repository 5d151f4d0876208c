"""A plugin for pytest that keeps what a release has written, so that it need not train again in every test run.

A run folder contains absolute paths. So such a test does not work in `tmp_path`, but always in the same folder,
beside the unpacked releases. FEDWARD_TEST_KEPT names another place, with which `make times` measures a first run.
"""

import fcntl
import hashlib
import inspect
import os
import shutil
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from hack.releases import ROOT, cache_folder


class Kept:
    """A test's folder `path`, which is empty at first."""

    def __init__(self, home):
        self.path = home / "work"
        self._home = home
        self._steps = 0

    def once(self, write, *arguments):
        """Call `write`, or restore the folder as that call has left it before. All its input must be in the folder."""
        self._steps += 1
        step = self._home / f"step-{self._steps}"
        copy = step / self._digest(write, arguments)
        if copy.is_dir():
            shutil.rmtree(self.path)
            shutil.copytree(copy, self.path, symlinks=True)
            return
        write(*arguments)
        shutil.rmtree(step, ignore_errors=True)
        shutil.copytree(self.path, step / "incomplete", symlinks=True).rename(copy)

    def _digest(self, write, arguments):
        digest = hashlib.sha256(repr((inspect.getsource(write), arguments, sys.version)).encode())
        digest.update((ROOT / "scripts/requirements/dev.txt").read_bytes())
        for path in sorted(self.path.rglob("*")):
            digest.update(bytes(path))
            if path.is_file():
                digest.update(path.read_bytes())
        return digest.hexdigest()


@contextmanager
def kept_folder(name):
    """Yield the folder of this name, once no other worker or checkout uses it."""
    root = Path(os.environ.get("FEDWARD_TEST_KEPT") or cache_folder() / "written")
    home = root / hashlib.sha256(name.encode()).hexdigest()[:12]
    home.mkdir(parents=True, exist_ok=True)
    with (home / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        folder = Kept(home)
        shutil.rmtree(folder.path, ignore_errors=True)
        folder.path.mkdir()
        yield folder


@pytest.fixture
def kept(request):
    with kept_folder(request.node.nodeid) as folder:
        yield folder
