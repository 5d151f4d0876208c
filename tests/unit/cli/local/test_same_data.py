"""Whatever happens to a data folder, a finished run is reused exactly if the folder has the same files as then."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import chdir
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.unit.cli import runs

from fedward_cli.data.changes import DataFiles
from fedward_cli.folders.run import Folder
from fedward_cli.local.attempts import begin
from fedward_cli.local.numbering import run_folder
from fedward_cli.local.outdated import reading_data
from fedward_cli.local.request import Request
from fedward_cli.records import RESULT, write_record
from fedward_protocol.datasets.file_digests import FileDigests

NAMES = ("a.png", "b.png", "masks/a.png", "labels.csv")


def content_of(root):
    return {name: (root / name).read_bytes() for name in NAMES if (root / name).exists()}


def write(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)
    return root


def overwrite_in_secret(path):
    """Give a file other bytes, but keep its size, inode and time of modification."""
    status = path.stat()
    path.write_bytes(bytes(byte ^ 1 for byte in path.read_bytes()))
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def change(kind, root, name, other_version, spare):
    """Change a data folder in one way, and return where it is afterwards."""
    match kind:
        case "move":
            return root.rename(spare)
        case "copy":
            return shutil.copytree(root, spare, copy_function=shutil.copyfile)
        case "swap folders":
            root.rename(spare)
            other_version.rename(root)
            spare.rename(other_version)
        case "write again":
            write(root, content_of(root))
        case "overwrite" if (root / name).exists():
            overwrite_in_secret(root / name)
        case "swap files" if (root / name).exists() and name != "a.png":
            (root / name).rename(spare)
            (root / "a.png").rename(root / name)
            spare.rename(root / "a.png")
        case "delete" if name != "a.png":
            (root / name).unlink(missing_ok=True)
    return root


FILES = st.fixed_dictionaries(dict.fromkeys(NAMES, st.sampled_from([b"0", b"1"])))
KINDS = st.sampled_from(["move", "copy", "swap folders", "write again", "overwrite", "swap files", "delete"])


@settings(max_examples=25, deadline=None)
@given(FILES, FILES, st.lists(st.tuples(KINDS, st.sampled_from(NAMES)), min_size=1, max_size=3))
def test_a_finished_run_is_reused_if_and_only_if_its_files_are_the_same(files, other_files, changes):
    with tempfile.TemporaryDirectory() as name, chdir(name):
        study = Path(name).resolve()
        root = write(study / "data", files)
        other_version = write(study / "data-v2", other_files)
        (study / "fit.py").write_text("import fedward\nfedward.connect({})\n")
        job = Request(study / "fit.py", {"north": root}).job()
        folder = Folder(study / "runs/fit")
        folder.make()
        with reading_data(folder, begin(folder, job).plan, job.data_folders()):
            write_record(folder.out / RESULT, runs.result())

        for number, (kind, file) in enumerate(changes):
            root = change(kind, root, file, other_version, study / f"spare-{number}")

        with run_folder(Request(study / "fit.py", {"north": root}).job(), None, print) as found:
            assert (found.resolve() == folder.out) == (content_of(root) == files)


def test_a_folder_that_was_empty_for_an_earlier_release_has_changed_only_once_it_has_a_file(tmp_path):
    stored = hashlib.sha256(b"").hexdigest()
    assert DataFiles(tmp_path).changes(0, stored) == ""
    assert DataFiles(write(tmp_path, {"a.png": b"scan"})).changes(0, stored) != ""


def bytes_read():
    return int(Path("/proc/self/io").read_text().split()[1])


@pytest.mark.linux
def test_unchanged_files_are_not_read_again_even_after_a_move(tmp_path):
    root = write(tmp_path / "data", {"scan.nii": bytes(8 << 20)})
    command = f"from fedward_cli.data.changes import *; print(DataFiles(Path({str(root)!r})).digest())"
    # Another process must have stored the digest.
    digest = subprocess.run([sys.executable, "-c", command], capture_output=True, text=True, check=True).stdout.strip()
    files = DataFiles(root.rename(tmp_path / "moved"))

    before = bytes_read()
    assert files.digest() == digest
    assert bytes_read() - before < 1 << 20


def test_a_damaged_store_of_digests_is_replaced(tmp_path):
    store = tmp_path / "store"
    store.write_bytes(b"cut short")
    digests = FileDigests(store)

    assert digests.of(write(tmp_path, {"a": b"mask"}) / "a") == hashlib.sha256(b"mask").digest()
    digests.save()
    assert hashlib.sha256(b"mask").digest() in store.read_bytes()


@pytest.mark.parametrize("changed", ["scan_0000.png", "mask.mhd", "mask.raw"])
@pytest.mark.parametrize("is_absolute", [True, False])
def test_files_that_a_description_lists_outside_its_folder_are_data_too(tmp_path, changed, is_absolute):
    files = {"scan_0000.png": b"0", "mask.mhd": b"ElementDataFile = mask.raw", "mask.raw": b"0"}
    store = write(tmp_path / "store", files) if is_absolute else Path("..", write(tmp_path / "store", files).name)
    cases = [{"image": [str(store / "scan_0000.png")], "label": str(store / "mask.mhd")}]
    description = {"modality": {"0": "CT"}, "labels": {"1": "liver"}, "training": cases}
    root = write(tmp_path / "data", {"dataset.json": json.dumps(description).encode()})
    digest = DataFiles(root).digest()
    root = root.rename(tmp_path / "moved")
    assert DataFiles(root).are_same_as(digest)

    overwrite_in_secret(tmp_path / "store" / changed)

    assert not DataFiles(root).are_same_as(digest)
