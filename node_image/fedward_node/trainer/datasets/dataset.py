"""The released import path of `fedward_imaging.datasets.dataset`."""

from fedward_imaging.datasets.dataset import *  # noqa: F403
