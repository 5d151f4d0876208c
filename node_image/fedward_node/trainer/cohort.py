"""Carry a job's cohort between the gateway, which stores it, and the training program, which applies it."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import grpc

from fedward_node.trainer.erasure import copies_at_rest, copies_of_results, stored_tests, stored_validations
from fedward_node.trainer.opt_outs import OptOutWatcher
from fedward_node.trainer.session import GatewayClient, explain
from fedward_protocol.datasets.cohort import KEY_FILE, Cohort, key_id
from fedward_protocol.datasets.enrolment import CohortFolder, listed_patients
from fedward_protocol.datasets.erasure import Selection
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

_log = logging.getLogger(__name__)


class CohortKeeper:
    """Keeps the job's cohort, its fixed list of cases and splits, in step between gateway and training program.

    Args:
        data: the dataset's folder.
        state: the trainer's state folder.
        job_token: the job token's file. The site's key for pseudonyms is in the same folder.

    Attributes:
        training_digest: describes the training cases that the program has last reported; empty before that.
    """

    def __init__(self, gateway: GatewayClient, plan: Plan, data: Path, state: Path, job_token: Path) -> None:
        self._gateway = gateway
        self._plan = plan
        self._data = data
        self._state = state
        self._folder = CohortFolder.of_trainer(state)
        self._site_key = job_token.with_name(KEY_FILE)
        self._opt_outs = OptOutWatcher(data)
        self._reported = b""
        self.training_digest = ""

    async def fetch(self, token: bytes) -> None:
        """Fetch the cohort from the gateway and write it, with its key, for the training program to read at its start.

        Raises:
            RefusedError: the site's key is missing or is not that of the cohort, or the opt-outs cannot be read.
        """
        if not self._site_key.exists():
            raise RefusedError(Reason.DATASET_UNREADABLE, f"the site's key for cohorts is missing: {self._site_key}")
        folder = self._folder
        await self._opt_outs.has_changed()  # the program reads the same lists when it starts
        write_file(folder.data, os.fsencode(self._data.resolve()))
        folder.found.unlink(missing_ok=True)
        ancestors = [each.job.uid for each in self._plan.ancestors]
        cohort = Cohort.parse(await self._gateway.read_cohort(token, self._plan.model.initial or "", ancestors))
        key = self._site_key.read_bytes()
        if cohort.key not in ("", key_id(key)):
            detail = "the site's key for cohorts has changed since this job, or the one it continues, began; restore it"
            raise RefusedError(Reason.DATASET_UNREADABLE, detail)
        if self._plan.model.initial and not (cohort.members or cohort.earlier):
            _log.warning("this site has no cohort of model.initial, so it may score patients that trained it")
        write_file(folder.key, key)
        write_file(folder.fixed, cohort.to_json())

    async def report(self, token: bytes) -> None:
        """Have the gateway store the program's cohort if it has changed, and erase the scores of patients who left.

        Call it between tasks, and before their results leave.

        Raises:
            RefusedError: HELD_OUT_CHANGED, if the approval of the job's study does not cover this cohort.
        """
        found = self._folder.found.read_bytes() if self._folder.found.exists() else b""
        if found in (b"", self._reported):
            return
        cohort = await asyncio.to_thread(Cohort.parse, found)
        await asyncio.to_thread(self._erase_departed, cohort)
        await asyncio.to_thread(self._erase_outdated_test, cohort)
        await asyncio.to_thread(self._erase_outdated_validations, cohort)
        uncovered = await self._send(token, found)
        if departed := cohort.departed():
            found = cohort.without_fingerprints(departed).to_json()
            write_file(self._folder.found, found)
        write_file(self._folder.fixed, found)
        if uncovered is not None:
            raise uncovered
        self._reported = found
        self.training_digest = cohort.digest_of(Split.TRAINING)

    async def finish(self) -> None:
        """At the job's end, erase all scores of single cases if the opt-out lists have changed since the last task.

        All are erased because only the training program could determine which patients the new opt-outs mean.
        """
        with suppress(RefusedError):
            if not await self.has_new_opt_outs():
                return
        cohort = self._folder.read_fixed()
        if not cohort.members:  # the program opens its files by itself
            return
        _log.warning("the opt-outs have changed since the last task, so no scores of single cases are kept")
        await asyncio.to_thread(self._erase, cohort, {member.patient for member in cohort.members})

    async def abandon(self, token: bytes) -> None:
        """Erase the data of patients who opted out, after the training program has found the dataset unusable.

        This happens, for example, when a site's last patient withdraws.
        """
        if not self._folder.read_fixed().members:  # a start that fails must not fix the cohort
            return
        try:
            await self.report(token)
        except RefusedError as refused:
            # The job ends anyway, and the copies must still be erased.
            if refused.reason is not Reason.HELD_OUT_CHANGED:
                raise
        key, cohort = self._folder.key.read_bytes(), self._folder.read_fixed()
        # If all scans are deleted, the program ends before it reads the opt-outs.
        listed = listed_patients(self._data, key, cohort.members, self._opt_outs.lines)
        if patients := cohort.departed().union(*listed.values()):
            for copy in copies_at_rest(self._state, Selection(key, cohort, patients)):
                await asyncio.to_thread(copy.erase)

    async def has_new_opt_outs(self) -> bool:
        """Return whether the opt-outs have changed, so that the program has to read the data again.

        Raises:
            RefusedError: the opt-outs cannot be read.
        """
        return await self._opt_outs.has_changed()

    async def _send(self, token: bytes, cohort: bytes) -> RefusedError | None:
        """Send the cohort to the gateway. HELD_OUT_CHANGED is returned, so that the caller can finish an erasure."""
        try:
            await self._gateway.keep_cohort(token, cohort)
        except (RefusedError, grpc.aio.AioRpcError) as error:
            refused = explain(error)
            if refused.reason is Reason.HELD_OUT_CHANGED:
                return refused
            raise
        return None

    def _erase_departed(self, cohort: Cohort) -> None:
        record = self._folder.erased
        erased = record.read_text().split() if record.exists() else ()
        if patients := cohort.departed().difference(erased):
            self._erase(cohort, patients)
            write_file(record, "\n".join(sorted(cohort.departed())))
            _log.info("erased the scores of patients who have opted out", extra={"patients": len(patients)})

    def _erase_outdated_test(self, cohort: Cohort) -> None:
        """Erase the stored test if one of its cases is now missing, as when an unclear opt-out holds a patient back."""
        if not cohort.changes.missing:
            return
        newly_altered = set(cohort.altered).difference(self._folder.read_fixed().altered)
        if any(member.split == Split.TEST and member.case in newly_altered for member in cohort.members):
            for copy in stored_tests(self._state):
                copy.erase()

    def _erase_outdated_validations(self, cohort: Cohort) -> None:
        """Erase the stored validations if their cases have changed, because the hub would take them for new ones."""
        before = self._folder.read_fixed()
        if cohort.has_corrections_since(before, Split.VALIDATION) or cohort.has_other_cases_than(
            before, Split.VALIDATION
        ):
            for copy in stored_validations(self._state):
                copy.erase()

    def _erase(self, cohort: Cohort, patients: Collection[str]) -> None:
        for copy in copies_of_results(self._state, Selection(self._folder.key.read_bytes(), cohort, patients)):
            copy.erase()
