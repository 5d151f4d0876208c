"""The released import path of `fedward_cli.runs.observe`."""

from fedward_cli.runs.observe import CONNECT_TIMEOUT_S, History, means, observe

__all__ = ["CONNECT_TIMEOUT_S", "observe", "History", "means"]
