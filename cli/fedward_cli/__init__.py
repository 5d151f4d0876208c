"""The `fedward` command: local runs, plans, phantom data, reports."""

from fedward_protocol import moved

moved.install()
