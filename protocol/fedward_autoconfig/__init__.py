"""Automatic configuration: fill in a job's missing settings from the statistics of the sites' datasets.

This package is internal, and offers programs nothing.
"""

from fedward_autoconfig.job import Configuration, configure
from fedward_autoconfig.spec.draft import Choice, ConfigurationError, Effort

__all__ = ["Choice", "Configuration", "ConfigurationError", "Effort", "configure"]
