"""A dataset is read alike on network shares, whose inode numbers and times say less than a local disk's."""

import hashlib
import os
from pathlib import Path

import numpy as np
import pytest
from tests.unit.imaging.datasets.sites import write

from fedward_imaging.datasets import Snapshot
from fedward_imaging.datasets.legend.summaries import summarise
from fedward_import.importing.sources import list_sources
from fedward_protocol.datasets.file_digests import FileDigests
from fedward_protocol.datasets.opt_out_files import find_lists
from fedward_protocol.reasons import RefusedError

READERS = {
    "dataset": lambda root: Snapshot.take(root).files,
    "opt-outs": lambda root: [root / path for path in find_lists(root)],
    "import": lambda root: list(list_sources(root, pytest.fail)),
}


@pytest.fixture
def mount(tmp_path, monkeypatch):
    """Return a function that gives all files the same inode number and the same times, in nanoseconds."""
    real = os.stat

    def mount(time_ns):
        def stat(path, **options):
            found = real(path, **options)
            if isinstance(path, int) or not Path(os.fsdecode(path)).is_relative_to(tmp_path / "data"):
                return found
            return os.stat_result((found[0], 1, *found[2:]), {"st_mtime_ns": time_ns, "st_ctime_ns": time_ns})

        monkeypatch.setattr(os, "stat", stat)

    return mount


def touch(path, content=b""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    return path


@pytest.mark.parametrize("read", READERS.values(), ids=READERS)
def test_folders_with_one_inode_number_are_all_read_and_a_loop_only_once(read, mount, tmp_path):
    files = [touch(tmp_path / "data" / name / "opt-out.txt") for name in ("first", "second")]
    (tmp_path / "data/second/up").symlink_to("..")
    mount(1)
    assert read(tmp_path / "data") == files


@pytest.mark.parametrize("read", READERS.values(), ids=READERS)
def test_folders_are_read_down_to_the_stated_depth_and_refused_below(read, tmp_path):
    file = touch(tmp_path / ("a/" * 100) / "opt-out.txt")
    assert read(tmp_path) == [file]
    file.with_name("a").mkdir()
    with pytest.raises(RefusedError, match="100 folders"):
        read(tmp_path)


def test_a_file_never_gets_the_digest_of_its_neighbour(mount, tmp_path):
    files = [touch(tmp_path / "data" / name, name.encode()) for name in "ab"]
    mount(1)
    digests = FileDigests(tmp_path / "store", tmp_path / "data")
    assert list(map(digests.of, files)) == [hashlib.sha256(content).digest() for content in (b"a", b"b")]


def test_a_change_is_noticed_on_a_share_without_a_time_of_change(mount, tmp_path):
    mask = tmp_path / "data/mask.bmp"
    mount(10**9)
    for value in (1, 2):
        write(mask, np.full((16, 16), value, np.uint8))
        digests = FileDigests(tmp_path / "store")
        assert digests.of(mask) == hashlib.sha256(mask.read_bytes()).digest()
        digests.save()
        assert summarise([mask])[mask].drawn == {value}
