"""Automatic configuration: fill in a job's missing settings from the statistics of the sites' data sets."""

from fedward_autoconfig.draft import Choice, ConfigurationError, Effort
from fedward_autoconfig.job import Configuration, configure

__all__ = ["Choice", "Configuration", "ConfigurationError", "Effort", "configure"]
