"""The processes at a hospital: the gateway, which has the key, and the trainer, which reads the data."""

from fedward_protocol import moved

moved.install()
