"""Read a dataset once, and report what it holds and what is wrong with it."""

from fedward_imaging.survey.site import Survey, survey

__all__ = ["Survey", "survey"]
