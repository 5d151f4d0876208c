"""Automatic configuration: an explicit job from the sites' statistics and a budget, in plain Python."""

from fedward_autoconfig.draft import Choice, ConfigurationError, Effort
from fedward_autoconfig.job import Configuration, configure

__all__ = ["Choice", "Configuration", "ConfigurationError", "Effort", "configure"]
