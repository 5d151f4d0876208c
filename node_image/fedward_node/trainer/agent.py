"""The trainer agent: receives instructions, runs the training program and submits its updates.

`Agent.train_round` shows the trainer's part of a round.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import TypeVar

import grpc

from fedward_imaging.training.case_files import delete_lasting_cases
from fedward_node.trainer.alone import train_alone
from fedward_node.trainer.attendance import REPORT_FAILURE_S, Attendance, cancel_tasks
from fedward_node.trainer.case_chunks import detach_cases
from fedward_node.trainer.cohort import CohortKeeper
from fedward_node.trainer.downloads import download
from fedward_node.trainer.evaluations import Evaluations, gain_summaries
from fedward_node.trainer.handover import Handover
from fedward_node.trainer.opt_outs import OptOutWatcher
from fedward_node.trainer.program import Cases, ProgramProcess, Result, Task, UpdateFormat
from fedward_node.trainer.session import BACKOFF, FAULTS, Decision, GatewayClient, Instruction, decide, explain
from fedward_node.trainer.state import State
from fedward_node.trainer.task_runner import TaskRunner
from fedward_protocol import job_token, logs
from fedward_protocol.backoff import Backoff
from fedward_protocol.files import refusing_when_full, sync_file
from fedward_protocol.logs import LogThrottle
from fedward_protocol.pki import gateway_name
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.loss import sampled_epsilon
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

_CLOSING_S = 60.0
"""How long a hub may take after a round's deadline and grace period to send its next instruction."""
_SLOWER_FOR_TASKS = 30
"""How many times longer the longest pause before repeating a task is than that before repeating a call.

Repeating a task costs more, because it restarts the training program.
"""

_log = logging.getLogger(__name__)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Assignment:
    """What the agent is started with.

    Attributes:
        plan: the job.
        job_token: file of the signed job token.
        state: folder for what is resumed after a crash.
        gateway: host:port.
        gateway_ca: the PEM file of the CA certificates that verify the gateway.
        data: the dataset's folder; without it, no cohort is kept.
        absence_s: how long a site prepares its cases before it connects to report that it is at work. It is well
            below the shortest deadline that progress extends.
    """

    plan: Plan
    job_token: Path
    state: Path
    gateway: str
    gateway_ca: Path
    data: Path | None = None
    absence_s: float = 300.0


async def take_part(assignment: Assignment, program: ProgramProcess, backoff: Backoff = BACKOFF) -> None:
    """Take part in a job until it is finished.

    Raises:
        RefusedError: the site cannot take part; the reason was sent to the hub.
    """
    token = job_token.read(assignment.job_token.read_bytes())
    logs.bind(job=f"{token.job.namespace}/{token.job.name}", attempt=token.attempt, site=token.site)
    client = GatewayClient(
        assignment.gateway,
        gateway_name(token.site, token.federation),
        assignment.gateway_ca,
        assignment.job_token,
        assignment.plan.transport.compression,
    )
    finished = False
    try:
        async with client:
            await Agent(assignment, token, program, client, backoff).run()
        finished = True
    finally:
        await program.close(finished=finished)


class Agent:
    """Runs this site's side of one attempt of a job: follows the hub's instructions and drives the program."""

    def __init__(
        self,
        assignment: Assignment,
        token: job_token.TokenSubject,
        program: ProgramProcess,
        gateway: GatewayClient,
        backoff: Backoff,
    ) -> None:
        self._plan = assignment.plan
        self._site = token.site
        self._job = pb.JobRef(uid=token.job.uid, attempt=token.attempt)
        self._program = program
        self._gateway = gateway
        self._backoff = backoff
        self._state = State(assignment.state, assignment.plan, token.min_cases)
        self._folder = assignment.state
        self._evaluations = Evaluations(assignment.state, assignment.plan)
        has_channels = self._plan.model.is_built_in and len(self._plan.data.modalities) > 1
        self._handover = Handover(gateway, assignment.state, backoff, assignment.data if has_channels else None)
        self._cohort: CohortKeeper | None = None
        if assignment.data is None:
            self._runner = TaskRunner(OptOutWatcher().has_changed)
        else:
            self._cohort = CohortKeeper(gateway, self._plan, assignment.data, assignment.state, assignment.job_token)
            report = partial(self._retry, self._cohort.report)
            abandon = partial(self._retry, self._cohort.abandon)
            self._runner = TaskRunner(self._cohort.has_new_opt_outs, report, abandon)
        self._attendance = Attendance(
            gateway, self._plan, self._job, self._site, assignment.state, assignment.absence_s, backoff
        )
        self._max_samples = 0
        self._has_patient_budget = token.patient_budget is not None
        program.gpu_wait.report = self._attendance.note_gpu_wait

    async def run(self) -> None:
        """Start the program, connect, and follow the hub's instructions until the job is finished."""
        try:
            cases = await self._start_program()
        except RefusedError as refused:
            _log.error("cannot take part: %s", refused)
            await asyncio.to_thread(delete_lasting_cases)  # no program follows the opt-outs any longer
            if _leaves_job(refused):
                await self._attendance.connect_to_leave(refused)
            raise
        logged = asdict(cases)
        del logged["patients"]  # a log is no place for diagnoses
        _log.info("the training program is ready", extra=logged)
        # The hub refuses more samples than were announced. With secure aggregation it does not see their number.
        self._max_samples = 0 if self._plan.aggregation.is_secure else cases.training
        planned_epsilon = None
        if self._has_patient_budget:  # the gateway has no accountant for DP-SGD
            planned_epsilon = await asyncio.to_thread(sampled_epsilon, self._plan, cases.training)

        self._attendance.open_session(cases, planned_epsilon or 0.0)
        connection = asyncio.create_task(self._attendance.session.run())
        work = asyncio.create_task(self._follow_instructions())
        measuring = asyncio.create_task(self._attendance.gpu.run())
        try:
            await asyncio.wait({connection, work}, return_when=asyncio.FIRST_COMPLETED)
            if not work.done():
                # A session ends by itself only if it was refused, so `result` raises.
                if not _may_resume(connection.exception()):
                    await asyncio.to_thread(delete_lasting_cases)
                connection.result()
            try:
                work.result()
            except RefusedError as refused:
                _log.error("cannot take part any longer: %s", refused)
                await asyncio.to_thread(delete_lasting_cases)
                if _leaves_job(refused):
                    self._attendance.session.leave(refused)
                    await asyncio.wait({connection}, timeout=REPORT_FAILURE_S)
                raise
        finally:
            await cancel_tasks(work, connection, measuring)

    async def _start_program(self) -> Cases:
        if self._cohort is not None:
            await self._retry(self._cohort.fetch)
        reporting = asyncio.create_task(self._attendance.report_preparation())
        try:
            return await self._runner.start(self._program)
        finally:
            await cancel_tasks(reporting)

    async def _follow_instructions(self) -> None:
        """Carry out the hub's instructions until `Finish`. A new instruction cancels the work on the previous one."""
        current: Instruction | None = None
        work: asyncio.Task[None] | None = None
        receiving: asyncio.Task[Instruction] | None = None
        try:
            while not isinstance(current, pb.Finish):
                receiving = asyncio.create_task(self._attendance.session.instructions.get())
                awaited = {receiving, work} if work else {receiving}
                await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
                if work is not None and work.done():
                    work.result()  # raises if the site has to leave the job
                instruction = await receiving
                if instruction == current and work is not None and not work.done():
                    continue  # repeated after a reconnection
                await cancel_tasks(work)
                current = instruction
                work = asyncio.create_task(self._follow(instruction))
            await self._finish(current)
            _log.info("finished")
        finally:
            await cancel_tasks(work, receiving)

    async def _finish(self, finish: pb.Finish) -> None:
        """Send the site's local layers and scores for the final model to the gateway, which stores them.

        This happens while the session is still open, which keeps the hub from removing this pod.
        """
        await asyncio.to_thread(delete_lasting_cases)
        if self._cohort is not None:
            await self._cohort.finish()
        digest = finish.model.digest
        is_fitted = self._site not in finish.sites.missing
        table = await asyncio.to_thread(self._evaluations.write_table, digest, finish.thresholds, is_fitted=is_fitted)
        validation = self._state.evaluation(digest)
        validation = await asyncio.to_thread(self._evaluations.at_thresholds, validation, finish.thresholds)
        evaluations = {"validation": validation, "test": self._evaluations.test(digest)}
        await self._handover.run(finish, evaluations, table)

    async def _follow(self, instruction: Instruction) -> None:
        """Carry out an instruction, and retry after errors such as a full disk: the hub does not send it again."""
        backoff = Backoff(self._backoff.first, self._backoff.cap * _SLOWER_FOR_TASKS)
        for failures in itertools.count(1):
            try:
                with refusing_when_full():
                    await self._carry_out(instruction)
                return
            except RefusedError as refused:
                decision = decide(refused.reason)
                if decision is Decision.LEAVE_JOB:
                    raise
                if decision is Decision.SKIP_ROUND:
                    _log.warning("this round's work is lost: %s", refused, extra={"reason": refused.reason.value})
                    if refused.reason in FAULTS:
                        # The hub still waits for this site. Unless the round closes without it, the site must leave.
                        await self._wait_for_other_sites()
                        raise
                    return
                _log.warning("this round's work is repeated: %s", refused, extra={"reason": refused.reason.value})
            await asyncio.sleep(backoff.after(failures))

    async def _wait_for_other_sites(self) -> None:
        """Sleep until the round's deadline has passed, if the other sites can reach the quorum without this one.

        The hub's next instruction cancels the sleep.
        """
        rounds = self._plan.rounds
        if rounds.quorum < len(self._plan.training_sites):
            await asyncio.sleep(rounds.deadline_s + rounds.grace_s + _CLOSING_S)

    async def _carry_out(self, instruction: Instruction) -> None:
        match instruction:
            case pb.Train():
                if instruction.evaluate:
                    self._attendance.activity.begin(instruction.SerializeToString(deterministic=True))
                try:
                    await self.train_round(instruction)
                finally:
                    self._attendance.activity.end()
            case pb.Evaluate():
                score = self._test if instruction.test else self._evaluate
                self._attendance.activity.begin(instruction.SerializeToString(deterministic=True))
                try:
                    self._attendance.session.send(await score(instruction))
                finally:
                    self._attendance.activity.end()
            case pb.Wait():
                self._attendance.report(0, "wait")

    async def train_round(self, instruction: pb.Train) -> None:
        """Do the trainer's part of a round, from the hub's instruction to the submission of the update."""
        logs.about(round=instruction.round)
        _log.info("round begins", extra={"model": instruction.model.digest.hex()[:12]})
        self._state.tidy(instruction.round)

        # 1. An update that was stored before a crash is submitted again, without training.
        stored = await asyncio.to_thread(self._state.update, instruction.round, instruction.model.digest)
        if stored is not None and self._is_current(stored, instruction):
            await self._submit(stored, instruction.round)
            return

        # 2. Download the global model through the gateway.
        started = time.monotonic()
        model = await self._fetch(instruction.model, instruction.round)
        fetch_s = time.monotonic() - started

        # 3. Have the training program validate that model if the hub asks, then train it and write the update.
        is_sample = self._plan.compares_on_samples
        evaluation = await self._stored_evaluation(instruction.model, is_sample)
        draft = self._state.trained_path
        self._state.forget_update(instruction.round)
        # Filters and secure aggregation need exact values; the gateway encodes the update afterwards.
        is_rewritten = self._is_filtered() or self._plan.aggregation.is_secure
        encoding = "fp32" if is_rewritten else self._plan.transport.encoding
        task = Task(
            round=instruction.round,
            model=model,
            output=draft,
            evaluates=instruction.evaluate and evaluation is None,
            contributed_round=instruction.contributed_round,
            best_round=instruction.best_round,
            update_format=UpdateFormat(encoding, self._attendance.session.welcome.packs),
            scores_sample=is_sample,
            was_absent=instruction.lacks_site,
        )
        result = await self._run(task)
        if task.evaluates:
            evaluation = await self._store_evaluation(instruction.model, result, is_sample)

        # 4. Store the update with its header, so that a restart finds it in step 1.
        written = result.output
        assert written is not None, "a task that trains has an output"
        if result.epsilon or self._plan.training.differential_privacy or self._is_filtered():
            # Training again after a power cut can give another update. It would leave with other noise, which costs
            # privacy, or the gateway would refuse it.
            await asyncio.to_thread(sync_file, draft)
        draft.replace(self._state.update_path(instruction.round))

        samples = result.samples
        if self._max_samples:
            # A restarted program has more cases than were announced if a missing patient has come back.
            samples = min(samples, self._max_samples)
        header = pb.UpdateHeader(
            site=self._site,
            round=instruction.round,
            digest=written.digest,
            nbytes=written.nbytes,
            model_digest=instruction.model.digest,
            samples=samples,
            epsilon=result.epsilon,
            delta=result.delta,
            rejections=instruction.rejections,
            cohort=self._training_digest(),
            report=_build_report(result, fetch_s, evaluation if instruction.evaluate else None),
        )
        self._state.store_update(header)
        facts = {"samples": result.samples, "nbytes": written.nbytes, "seconds": round(result.train_s, 3)}
        _log.info("update is ready", extra=facts)

        # 5. Submit it to the gateway, which has the keys and does all of secure aggregation. In such a job the call
        # stays open until the hub's next instruction cancels it, because a void sum needs the update again.
        await self._submit(header, instruction.round)

    async def _submit(self, header: pb.UpdateHeader, round_number: int) -> None:
        # The update may come from an earlier attempt that started from the same checkpoint.
        header.job.CopyFrom(self._job)
        self._attendance.activity.end()
        self._attendance.report(round_number, "submit")
        path = self._state.update_path(round_number)
        cases = detach_cases(header.report)
        await self._retry(lambda token: self._gateway.submit(token, header, path, cases))

    def _is_current(self, stored: pb.UpdateHeader, instruction: pb.Train) -> bool:
        if stored.rejections < instruction.rejections:
            return False  # the hub has refused it, and the hospital may have repaired the cause since
        # The gateway records a secure sum with the present cases, to decide whether it can be repeated.
        return stored.cohort in ("", self._training_digest())

    def _training_digest(self) -> str:
        return self._cohort.training_digest if self._cohort and self._plan.aggregation.is_secure else ""

    def _is_filtered(self) -> bool:
        return bool(self._plan.privacy.filters) or self._attendance.session.welcome.filtered

    async def _evaluate(self, instruction: pb.Evaluate) -> pb.Evaluation:
        ref = instruction.model
        if known := await self._stored_evaluation(ref, instruction.sample):
            return known
        model = await self._fetch(ref, ref.round)
        result = await self._run(replace(self._scoring_task(instruction, model), scores_sample=instruction.sample))
        return await self._store_evaluation(ref, result, instruction.sample)

    async def _test(self, instruction: pb.Evaluate) -> pb.Evaluation:
        """Return the test of a model, which is computed again if one of its patients has opted out since."""
        digest = instruction.model.digest
        while True:
            test = self._evaluations.test(digest) or await self._compute_test(instruction)
            if self._plan.evaluation.train_alone and instruction.HasField("initial") and not test.summaries.gains:
                await self._add_gains(test, instruction.initial)
            await self._runner.follow_opt_outs(self._program)  # this may erase the test
            if self._evaluations.test(digest) is not None:
                return test
            _log.info("a test patient is no longer used, so the test is computed again")

    async def _compute_test(self, instruction: pb.Evaluate) -> pb.Evaluation:
        ref = instruction.model
        model = await self._fetch(ref, ref.round)
        result = await self._run(replace(self._scoring_task(instruction, model), tests=True))
        test = await asyncio.to_thread(
            self._evaluations.summarise, ref, result, is_test=True, thresholds=instruction.thresholds
        )
        self._evaluations.store_test(test)
        return test

    def _scoring_task(self, instruction: pb.Evaluate, model: Path) -> Task:
        return Task(
            round=instruction.model.round,
            model=model,
            output=None,
            evaluates=True,
            contributed_round=instruction.contributed_round,
            was_absent=instruction.lacks_site,
        )

    async def _add_gains(self, test: pb.Evaluation, initial: pb.ModelRef) -> None:
        """Train the initial model at this site alone, and add to the test by how much the federated model is better."""
        federated = self._evaluations.scores(test.model_digest, "test")
        if federated is None or not federated.cases:
            _log.warning("training alone is skipped: it needs test scores from fedward.per_case() or classification()")
            return
        model = await self._fetch(initial, test.round)
        self._attendance.report(test.round, "evaluate")
        alone = await train_alone(
            self._program, self._plan, model, self._folder, lambda _: self._attendance.activity.note(), self._runner
        )
        # If an opt-out has erased the test meanwhile, storing it would bring that patient's scores back.
        if alone and self._evaluations.test(test.model_digest) is not None:
            found = await asyncio.to_thread(gain_summaries, federated, alone, test.metrics, self._program.min_cases)
            test.summaries.MergeFrom(found)
            self._evaluations.store_test(test)

    async def _stored_evaluation(self, ref: pb.ModelRef, is_sample: bool) -> pb.Evaluation | None:
        """Return the stored validation of a model, unless one of its patients has opted out since."""
        if self._state.evaluation(ref.digest, is_sample=is_sample) is None:
            return None
        await self._runner.follow_opt_outs(self._program)  # this may erase it
        return self._state.evaluation(ref.digest, is_sample=is_sample)

    async def _store_evaluation(self, ref: pb.ModelRef, result: Result, is_sample: bool) -> pb.Evaluation:
        evaluation = await asyncio.to_thread(self._evaluations.summarise, ref, result, is_sample=is_sample)
        self._state.store_evaluation(evaluation)
        return evaluation

    async def _run(self, task: Task) -> Result:
        self._attendance.report(task.round, "evaluate" if task.evaluates else "train")
        return await self._runner.run(self._program, task, partial(self._attendance.report_task, task))

    async def _fetch(self, ref: pb.ModelRef, round_number: int) -> Path:
        path = self._state.model_path(ref.digest)
        self._attendance.report(round_number, "fetch")

        async def fetch(wanted: pb.ModelRef, file: Path) -> None:
            await self._retry(lambda token: self._gateway.fetch(token, self._job, wanted, file))

        await download(ref, path, self._plan.transport.encoding, fetch)
        return path

    async def _retry(self, attempt: Callable[[bytes], Awaitable[T]]) -> T:
        """Call the function `attempt` with the current job token until it succeeds, or a retry would not help."""
        throttle = LogThrottle()
        failures = 0
        while True:
            token = self._gateway.read_token()
            try:
                return await attempt(token)
            except (RefusedError, grpc.aio.AioRpcError, OSError) as error:
                refused = explain(error)
                is_token_renewed = self._gateway.read_token() != token
                if decide(refused.reason, is_token_renewed=is_token_renewed) is not Decision.RETRY:
                    raise refused from error
                if throttle.should_log(str(refused)):
                    _log.warning("retrying: %s", refused, extra={"tries": throttle.times})
            failures += 1
            await asyncio.sleep(self._backoff.after(failures))


def _build_report(result: Result, fetch_s: float, evaluation: pb.Evaluation | None) -> pb.UpdateReport:
    """Describe a round's training, and the validation of the model that it started from, if the hub requested one."""
    evaluation = evaluation or pb.Evaluation()
    return pb.UpdateReport(
        metrics=evaluation.metrics,
        summaries=evaluation.summaries if evaluation.HasField("summaries") else None,
        train_loss=result.loss,
        fetch_seconds=fetch_s,
        evaluate_seconds=evaluation.evaluate_seconds,
        train_seconds=result.train_s,
        steps=result.steps,
    )


def _leaves_job(refused: RefusedError) -> bool:
    """Return whether the hub is sent this failure. After changed held-out patients, the site waits for a person."""
    return refused.reason is not Reason.HELD_OUT_CHANGED


def _may_resume(error: BaseException | None) -> bool:
    """Return whether another trainer may continue the job after this trainer has ended with `error`."""
    if not isinstance(error, RefusedError):
        return True
    return error.reason in (Reason.OLD_ATTEMPT, Reason.JOB_TOKEN_EXPIRED)
