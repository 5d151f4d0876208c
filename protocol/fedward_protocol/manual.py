"""How a message names a page of the manual.

The project states no address, and an installation from a wheel has no folder `docs`. So a message names the command
that prints the installed copy. Its argument is also the page's path in the repository.
"""


def manual_command(page: str) -> str:
    """Return the command that prints a page or a section, such as `docs/how-to/data.md#patients`."""
    return f"fedward manual {page}"
