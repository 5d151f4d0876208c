"""The released import path of `fedward_imaging.datasets.layouts`."""

from fedward_imaging.datasets.layouts import *  # noqa: F403
