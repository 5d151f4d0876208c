"""Make up the tests that a completed local run lacks, because a site was cut off or had failed."""

from __future__ import annotations

import time
from collections.abc import Collection

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.records import Problem, Result
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason


def lacks_tests(result: Result) -> bool:
    """Return whether a local run has completed without the test of some site."""
    return result.lacks_test and not result.fetched


def unused_sites(result: Result, plan: Plan) -> set[str]:
    """Return the sites on whose data nothing of a completed run rests: the external ones that have no score."""
    return set(filter(plan.is_external, plan.sites)) - result.tested_sites


def has_stored_test(result: Result, folder: Folder, plan: Plan, site: str) -> bool:
    """Return whether a site has tested the final model, so that it will send those scores without testing again."""
    from fedward_node.trainer.evaluations import Evaluations

    if result.model is None:
        return False
    digest = bytes.fromhex(result.model.announced_digest or result.model.digest)
    return Evaluations(folder.trainer(site), plan).test(digest) is not None


async def reopen_tests(folder: Folder, plan: Plan) -> tuple[str, ...] | None:
    """Let the run's next attempt ask for the missing tests, and return their sites; None if its state is gone.

    Raises:
        InputError: the aggregator's journal cannot be read.
    """
    from fedward_server.extension import reopen_test
    from fedward_server.journal import JournalError

    try:
        return await reopen_test(folder.aggregator, plan, time.time())
    except JournalError as error:
        raise InputError(f"the missing test cannot be run: {error}") from error


def lasting_failures(before: Result, testing: Collection[str]) -> dict[str, Problem]:
    """Return why sites dropped out of the completed run, except for the sites that start again for `testing`."""
    reasons = {reason.value for reason in Reason} - {Reason.ROUND_CLOSED.value}
    failures = (each for each in before.problems if each.reason in reasons and each.site not in testing)
    return {each.site: each for each in failures if each.site}
