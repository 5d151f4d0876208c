"""The released import path of `fedward_imaging.segmentation.preprocessing`."""

from fedward_imaging.segmentation.preprocessing import *  # noqa: F403
