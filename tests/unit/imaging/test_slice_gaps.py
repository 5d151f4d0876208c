"""Masks that were drawn on only some slices."""

import numpy as np
import pytest

from fedward_imaging.slice_gaps import skipped_slices_axis


def ball(centre, radius):
    distances = np.linalg.norm(np.indices((32, 32, 32)).T - centre, axis=-1).T
    return distances <= radius


@pytest.mark.parametrize("axis", [0, 1, 2])
@pytest.mark.parametrize("drawn", [[1, 0], [1, 0, 0, 0, 0], [1, 1, 0]])
def test_the_axis_of_skipped_slices_is_found(axis, drawn):
    mask = ball((16, 16, 16), 10)
    np.moveaxis(mask, axis, 0)[np.resize(drawn, 32) == 0] = False

    assert skipped_slices_axis(mask) == axis


WHOLE = {
    "empty": np.zeros((4, 4, 4), bool),
    "an organ": ball((16, 16, 16), 10),
    "small lesions": ball((5, 5, 5), 1.5) | ball((15, 15, 15), 1.5) | ball((25, 25, 25), 1.5),
    "vertebrae": np.broadcast_to(np.arange(32) % 8 > 0, (8, 8, 32)),
    "a striped picture": np.broadcast_to(np.arange(32) % 2 > 0, (32, 32))[..., None],
}


@pytest.mark.parametrize("name", WHOLE)
def test_separate_objects_are_no_skipped_slices(name):
    assert skipped_slices_axis(WHOLE[name]) is None
