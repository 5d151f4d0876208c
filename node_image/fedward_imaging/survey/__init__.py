"""Read a dataset once, and report what it holds and what is wrong with it.

A check belongs here if it compares the usable cases with each other or with their declaration, and needs no model. It
warns, and leaves no case out. The site's statistics are computed here too. `fedward_imaging` lists the other checks.
"""

from fedward_imaging.survey.site import Survey, survey

__all__ = ["Survey", "survey"]
