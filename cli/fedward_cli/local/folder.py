"""The released import path of `fedward_cli.runs.folder`."""

from fedward_cli.runs.folder import Attempt, Folder, begin, is_in_use, locked, plan_fields

__all__ = ["Folder", "locked", "is_in_use", "Attempt", "begin", "plan_fields"]
