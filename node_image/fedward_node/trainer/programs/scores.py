"""The released import path of `fedward_imaging.evaluation.scores`."""

from fedward_imaging.evaluation.scores import *  # noqa: F403
