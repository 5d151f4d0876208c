"""Run the tasks of a training program under the hospital's current opt-outs.

A program reads its cases only when it starts. Every task therefore goes through `TaskRunner.run`, which starts the
program again if the opt-outs have changed. Nothing else may call `ProgramProcess.run`.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

from fedward_node.trainer.opt_outs import OptOutWatcher
from fedward_node.trainer.program import Cases, ProgramProcess, Progress, Result, Task
from fedward_protocol.reasons import RefusedError

_log = logging.getLogger(__name__)


async def _do_nothing() -> None:
    pass


class TaskRunner:
    """Starts the programs that read one site's data, one at a time, and runs their tasks.

    Args:
        has_new_opt_outs: returns whether the opt-outs have changed since its last call.
        report_cohort: stores the cohort that a program has found, and erases the scores of patients who have left.
        abandon_cohort: erases the data of patients who have left, after a program has failed to start.

    Attributes:
        restarts: how often an opt-out has made a program read the data again.
    """

    def __init__(
        self,
        has_new_opt_outs: Callable[[], Awaitable[bool]],
        report_cohort: Callable[[], Awaitable[None]] = _do_nothing,
        abandon_cohort: Callable[[], Awaitable[None]] = _do_nothing,
    ) -> None:
        self._has_new_opt_outs = has_new_opt_outs
        self._report_cohort = report_cohort
        self._abandon_cohort = abandon_cohort
        self._needs_restart = False
        self.restarts = 0

    @classmethod
    def without_cohort(cls, program: ProgramProcess) -> TaskRunner:
        """Return a runner that follows the opt-outs in a program's folders, where no gateway stores a cohort."""
        return cls(OptOutWatcher(*program.folders).has_changed)

    async def start(self, program: ProgramProcess) -> Cases:
        """Start a program, wait until it has read the dataset, report its cohort, and return its numbers of cases."""
        try:
            cases = await program.start()
        except RefusedError:
            await self._abandon_cohort()
            raise
        await self._report_cohort()
        return cases

    async def follow_opt_outs(self, program: ProgramProcess) -> None:
        """Start a program again if the opt-outs have changed. That also erases the scores of patients who have left.

        Raises:
            RefusedError: the opt-outs cannot be read or enforced, or the job cannot go on without these patients.
        """
        if await self._has_new_opt_outs():
            # A change is reported only once, and the restart can fail or be cancelled.
            self._needs_restart = True
        if self._needs_restart:
            _log.info("the opt-outs have changed, so the program reads the data again")
            await program.close(finished=False)
            await self.start(program)
            self._needs_restart = False
            self.restarts += 1

    async def run(self, program: ProgramProcess, task: Task, report: Callable[[Progress], None]) -> Result:
        """Run a task without the patients who have opted out by now, and report the cohort that it has used."""
        await self.follow_opt_outs(program)
        result = await program.run(task, report)
        await self._report_cohort()  # a program that has crashed has read the data again
        return result
