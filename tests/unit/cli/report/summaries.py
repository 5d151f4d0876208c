"""What a completed run prints."""

from fedward_cli.terminal import summary


def achievements(result, folder):
    """Yield the lines of standard output: the scores, and the next steps."""
    yield from summary.scores(result, folder)
    yield from summary.next_steps(result, folder)
