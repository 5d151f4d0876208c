"""The writer of the next release's samples still works."""

import pytest
from hack.site_samples import WRITERS, emptied
from tests.stored import frozen


def names(folder):
    return {path.name for path in folder.iterdir()} - {"expected.json"}


@pytest.mark.parametrize("kind", WRITERS)
async def test_a_new_sample_has_the_files_that_the_tests_read_from_the_last_one(kind, tmp_path):
    last = frozen.restore(kind, frozen.samples(kind)[-1], tmp_path / "last")

    await WRITERS[kind](emptied(tmp_path / "new"))

    assert names(tmp_path / "new") >= names(last)
