"""A crash in a dataset's code has the same place with and without a DataLoader's workers."""

import runpy
import sys

import pytest

from fedward.__main__ import explain
from fedward.crash_place import find_place

pytestmark = pytest.mark.torch

PROGRAM = """\
from torch.utils.data import DataLoader
class Slices(list):
    def __getitem__(self, index):
        try:
            return dict()["Jane Doe"]
        except KeyError as error:
            {handler}
context = "fork" if workers else None
batches = iter(DataLoader(Slices([0]), num_workers=workers, multiprocessing_context=context))
try:
    next(batches)
finally:
    list(batches)  # ends the worker
"""


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize(
    ("handler", "place"),
    [
        ("raise", "KeyError in train.py, line 5"),
        ("raise RuntimeError from error", "KeyError in train.py, line 5"),
        ("1 / 0", "ZeroDivisionError in train.py, line 7"),
    ],
)
def test_the_line_in_the_data_set_is_named(tmp_path, monkeypatch, workers, handler, place):
    program = tmp_path / "train.py"
    program.write_text(PROGRAM.format(handler=handler))
    monkeypatch.setattr(sys, "argv", [str(program)])

    with pytest.raises((KeyError, RuntimeError, ZeroDivisionError)) as raised:
        runpy.run_path(str(program), {"workers": workers})

    assert str(find_place(raised.value, tmp_path)) == place
    assert explain(raised.value).detail == f"{place}; the site's log has the details"
