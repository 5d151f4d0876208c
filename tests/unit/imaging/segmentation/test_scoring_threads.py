"""The work on cases that goes on while the next is predicted."""

import threading

import pytest

from fedward_imaging.segmentation.scoring_threads import overlapped


def test_results_keep_their_order_although_a_later_case_ends_first():
    second_is_done = threading.Event()
    assert list(overlapped([(second_is_done.wait, 1), (second_is_done.set, 1)], threads=2)) == [True, None]


@pytest.mark.parametrize(("threads", "voxels"), [(0, 1), (2, 2**50)])
def test_without_threads_or_memory_a_case_is_finished_before_the_next_is_taken(threads, voxels):
    work = iter([(threading.get_ident, voxels)] * 3)
    assert next(overlapped(work, threads)) == threading.get_ident()
    assert len(list(work)) == 2


def test_the_error_of_a_case_reaches_the_caller():
    with pytest.raises(ZeroDivisionError):
        list(overlapped([(lambda: 1 / 0, 1)], threads=2))
