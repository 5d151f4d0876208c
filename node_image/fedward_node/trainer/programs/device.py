"""The released import path of `fedward_imaging.device`."""

from fedward_imaging.device import *  # noqa: F403
