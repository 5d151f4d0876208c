"""The released import path of `fedward_cli.runs.monai_bundle`."""

from fedward_cli.runs.monai_bundle import bundle_files

__all__ = ["bundle_files"]
