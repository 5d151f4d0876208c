"""The released import path of `fedward_cli.runs.outcome`."""

from fedward_cli.runs.outcome import Ending, State, deliver, result_of, write_ended_job

__all__ = ["State", "Ending", "result_of", "deliver", "write_ended_job"]
