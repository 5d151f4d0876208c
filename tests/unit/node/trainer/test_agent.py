"""The trainer agent with a small program and a real gateway."""

import asyncio
import errno
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import numpy as np
import pytest
from hack.kube.waiting import PATIENCE_S
from tests.unit.node.factories import FEDERATION, SITE

from fedward_imaging.training.case_files import FOLDER
from fedward_node.trainer.agent import Assignment, take_part
from fedward_node.trainer.busy_gpu import GpuWait
from fedward_node.trainer.program import Cases, Progress, Result
from fedward_node.trainer.session import SILENCE_S, GatewayClient
from fedward_protocol.backoff import Backoff
from fedward_protocol.datasets.cohort import KEY_FILE
from fedward_protocol.datasets.enrolment import VARIABLE, Candidate, CohortFolder, Enrolment
from fedward_protocol.encodings.updates import Difference, write_update
from fedward_protocol.job_token import PatientBudget
from fedward_protocol.pki import gateway_name
from fedward_protocol.plan import DifferentialPrivacy, NormClip, Training
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import TensorFile, read_tensors, write_tensors
from fedward_protocol.wire import federation_pb2 as pb


class AddOne:
    """Adds the round's number to each weight; can be paused."""

    def __init__(self):
        self.trained, self.evaluated, self.stopped = [], 0, []
        self.started, self.may_continue = asyncio.Event(), asyncio.Event()
        self.may_continue.set()
        self.refusal = None
        self.finished = None
        self.gpu_wait = GpuWait()

    async def start(self):
        if self.refusal is not None:
            raise self.refusal
        return Cases(training=20, validation=5, skipped=1)

    async def run(self, task, report):
        metrics = {}
        if task.evaluates:
            self.evaluated += 1
            metrics = {"dice": (4.0, 5)}
        if task.output is None:
            return Result(0, metrics)
        if self.refusal is not None:
            raise self.refusal
        self.trained.append(task.round)
        report(Progress("train", 0.5, 0.25, 4))
        self.started.set()
        try:
            await self.may_continue.wait()
        except asyncio.CancelledError:
            self.stopped.append(task.round)
            raise
        weights = {name: values + np.float32(task.round) for name, values in read_tensors(task.model).items()}
        trained, wanted = task.output.with_name("weights"), task.update_format
        write_tensors(trained, weights)
        before = TensorFile(task.model)
        difference = Difference(TensorFile(trained), before)
        with task.output.open("wb") as file:  # without syncing it, as a real program does
            output = write_update(file, difference, before.layout, wanted.encoding, packs=wanted.packs)
        return Result(20, metrics, steps=40, loss=0.25, output=output)

    async def close(self, *, finished):
        self.finished = finished


@pytest.fixture
async def program():
    return AddOne()


@pytest.fixture
async def start(tmp_path, program):
    """Start agents at a site; the test's end kills them."""
    agents = []

    def start(site, program=program, absence_s=900, data=None, **fields):
        path, ca = tmp_path / "job-token", site.folder / "tls/ca.crt"
        path.write_bytes(site.envelope(**fields))
        path.with_name(KEY_FILE).write_bytes(b"k" * 32)
        assignment = Assignment(
            site.plan, path, tmp_path / "trainer", f"127.0.0.1:{site.port}", ca, data, absence_s=absence_s
        )
        agents.append(asyncio.create_task(take_part(assignment, program, Backoff(0.001, 0.001))))
        return agents[-1]

    yield start
    await kill(*agents)


@pytest.fixture
def train(model):
    def train(round_number=1, evaluate=True):
        ref = pb.ModelRef(round=round_number - 1, digest=model[1], nbytes=model[0].stat().st_size)
        return pb.HubMessage(train=pb.Train(round=round_number, model=ref, evaluate=evaluate))

    return train


@pytest.fixture
def evaluate(model):
    ref = pb.ModelRef(round=3, digest=model[1], nbytes=model[0].stat().st_size)
    return pb.HubMessage(evaluate=pb.Evaluate(model=ref))


FINISH = pb.HubMessage(finish=pb.Finish())


async def kill(*agents):
    for agent in agents:
        agent.cancel()
    await asyncio.gather(*agents, return_exceptions=True)


async def refusal_of(agent):
    """Return why an agent ends."""
    with pytest.raises(RefusedError) as caught:
        await agent
    return caught.value.reason


def test_the_agents_process_imports_no_torch():
    code = "import sys, fedward_node.trainer.main; sys.exit('torch' in sys.modules or 'monai' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


async def test_an_update_has_the_difference_of_weights_and_the_metrics(
    site, hub, start, train, program, model, tmp_path
):
    hub.instruction = train(2)
    agent = start(site)
    await hub.until(lambda: hub.complete)
    (header,) = hub.complete.values()
    assert (header.round, header.samples, header.model_digest) == (2, 20, model[1])
    assert header.report.metrics["dice"].sum == 4.0
    assert (header.report.steps, header.report.train_loss) == (40, 0.25)
    arrived = tmp_path / "arrived"
    arrived.write_bytes(hub.stored[header.digest])
    assert np.allclose(read_tensors(arrived)["conv.weight"], 2.0, atol=1e-6)
    hub.send(FINISH)
    await agent
    assert program.finished is True


async def test_updates_are_sent_to_filters_in_full_precision(make_site, hub, start, train, tmp_path):
    site = await make_site(filters=(NormClip(name="normClip", max_norm=1.0),), encoding="fp16")
    hub.instruction = train()
    start(site)
    await hub.until(lambda: hub.complete)
    (header,) = hub.complete.values()
    (own,) = tmp_path.glob("trainer/*/updates/1.safetensors")
    assert own.stat().st_size > 1.9 * header.nbytes


async def test_a_hospitals_own_filters_also_get_full_precision(make_site, hub, start, train, tmp_path):
    site = await make_site(required_filters=(NormClip(name="normClip", max_norm=1.0),), encoding="fp16")
    hub.instruction = train()
    start(site)
    await hub.until(lambda: hub.complete)
    (header,) = hub.complete.values()
    (own,) = tmp_path.glob("trainer/*/updates/1.safetensors")
    assert own.stat().st_size > 1.9 * header.nbytes


@pytest.mark.parametrize("field", ["filters", "required_filters"])
async def test_an_update_for_filters_survives_a_power_cut(make_site, hub, start, train, tmp_path, monkeypatch, field):
    synced, fsync = [], os.fsync
    monkeypatch.setattr(os, "fsync", lambda fd: (synced.append(os.fstat(fd)), fsync(fd)))
    site = await make_site(**{field: (NormClip(name="normClip", max_norm=1.0),)})
    hub.instruction = train()
    start(site)
    await hub.until(lambda: hub.complete)
    (own,) = tmp_path.glob("trainer/*/updates/1.safetensors")
    stored = own.stat()
    assert (stored.st_ino, stored.st_mtime_ns) in [(each.st_ino, each.st_mtime_ns) for each in synced]


async def test_the_first_step_is_reported_without_waiting_for_a_heartbeat(site, hub, start, train, program):
    program.may_continue.clear()
    hub.instruction = train(evaluate=False)
    hub.heartbeat_s = 2 * PATIENCE_S
    start(site)
    async with asyncio.timeout(PATIENCE_S):
        while (await hub.receive("progress")).fraction != 0.5:
            pass


async def test_progress_is_sent_during_training_and_the_gateway_exports_the_number_of_cases(
    site, hub, start, train, program
):
    program.may_continue.clear()
    hub.instruction = train()
    start(site)
    while (progress := await hub.receive("progress")).fraction != 0.5:
        pass
    assert not progress.HasField("throughput"), "the hospital exports nothing"
    while site.sample("trainer_cases_total") != 4:
        await hub.receive("progress")
    assert (await hub.receive("progress")).stage == "train"
    assert hub.complete == {}


async def test_a_new_instruction_stops_the_current_training(site, hub, start, train, program):
    program.may_continue.clear()
    hub.instruction = train(1)
    start(site)
    await program.started.wait()
    program.started.clear()
    hub.send(train(2))
    await program.started.wait()
    program.may_continue.set()
    await hub.until(lambda: hub.complete)
    assert [header.round for header in hub.complete.values()] == [2]
    assert (program.trained, program.stopped) == ([1, 2], [1])


async def test_a_repeated_instruction_does_not_restart_the_training(site, hub, start, train, program):
    program.may_continue.clear()
    hub.instruction = train(1)
    start(site)
    await program.started.wait()
    hub.attached.clear()
    await hub.stop()
    await hub.start()
    await hub.attached.wait()
    program.may_continue.set()
    await hub.until(lambda: hub.complete)
    assert program.trained == [1]


async def test_an_evaluation_is_sent_again_but_not_repeated_after_a_restart_of_the_hub(
    site, hub, start, evaluate, program
):
    hub.instruction = evaluate
    start(site)
    first = await hub.receive("evaluation")
    await hub.stop()
    await hub.start()
    assert await hub.receive("evaluation") == first
    assert program.evaluated == 1


class CountPatients(AddOne):
    """Reads four validation and four test patients when it starts, and gives their number as the count of its score."""

    def __init__(self, data):
        super().__init__()
        self.data = data
        self.opting_out = []  # each task adds one of these lines to the opt-outs

    async def start(self):
        listed = [Candidate(f"{part}{n}", f"{part}{n}", part) for part in ("validation", "test") for n in range(4)]
        self.parts = Enrolment(self.data, has_test=True, is_external=False).place(listed)
        return await super().start()

    async def run(self, task, report):
        self.evaluated += 1
        if self.opting_out:
            with (self.data / "opt-out.txt").open("a") as file:
                print(self.opting_out.pop(0), file=file)
        return Result(0, {"dice": (1.0, self.parts.count("test" if task.tests else "validation"))})


@pytest.fixture
def counting(site, tmp_path, monkeypatch):
    site.plan = site.plan.model_copy(update={"data": site.plan.data.model_copy(update={"test_fraction": 0.2})})
    monkeypatch.setenv(VARIABLE, str(CohortFolder.of_trainer(tmp_path / "trainer").path))
    (tmp_path / "data").mkdir()
    return CountPatients(tmp_path / "data")


@pytest.mark.parametrize("line", ["test1", pytest.param("test001", id="held back by an unclear line")])
async def test_a_test_is_computed_again_if_a_patient_opts_out_while_it_runs(site, hub, start, evaluate, counting, line):
    evaluate.evaluate.test = True
    hub.instruction = evaluate
    counting.opting_out = [line]
    start(site, counting, data=counting.data)
    assert (await hub.receive("evaluation")).metrics["dice"].count == 3


async def test_opt_outs_of_other_patients_do_not_delay_the_test(site, hub, start, evaluate, counting):
    evaluate.evaluate.test = True
    hub.instruction = evaluate
    counting.opting_out = ["validation1", "stranger-771", "stranger-882"]
    start(site, counting, data=counting.data)
    await hub.receive("evaluation")
    assert counting.evaluated == 1


@pytest.mark.parametrize("line", ["test1", "test001"])
async def test_a_new_trainer_keeps_a_test_that_is_newer_than_the_opt_outs(site, hub, start, evaluate, counting, line):
    evaluate.evaluate.test = True
    hub.instruction = evaluate
    counting.opting_out = [line]
    agent = start(site, counting, data=counting.data)
    await hub.receive("evaluation")
    await kill(agent)
    counting.evaluated = 0
    start(site, counting, data=counting.data)
    await hub.receive("evaluation")
    assert counting.evaluated == 0


async def test_a_program_without_a_cohort_sends_no_second_test_to_subtract(site, hub, start, evaluate, counting):
    evaluate.evaluate.test = True
    hub.instruction = evaluate
    program = AddOne()
    start(site, program, data=counting.data)
    await hub.receive("evaluation")
    (counting.data / "opt-out.txt").write_text("test1")
    await hub.stop()
    await hub.start()
    await hub.receive("evaluation")
    assert program.evaluated == 1


@pytest.mark.parametrize("part", ["validation", "test"])
async def test_stored_scores_are_not_sent_again_after_an_opt_out(site, hub, start, evaluate, counting, part):
    evaluate.evaluate.test = part == "test"
    hub.instruction = evaluate
    start(site, counting, data=counting.data)
    assert (await hub.receive("evaluation")).metrics["dice"].count == 4
    (counting.data / "opt-out.txt").write_text(f"{part}1")
    await hub.stop()
    await hub.start()
    # The gateway withholds the second score, which the hub could subtract from the first.
    assert "dice" not in (await hub.receive("evaluation")).metrics
    assert (counting.evaluated, counting.parts.count(part)) == (2, 3)


async def test_an_agent_reconnects_to_a_restarted_gateway(site, hub, start, evaluate):
    hub.instruction = evaluate
    start(site)
    await hub.receive("evaluation")
    await site.restart()
    await hub.receive("evaluation")


async def test_a_trainer_killed_after_training_sends_the_stored_update(site, hub, start, train, program):
    hub.instruction = train()
    hub.refusal = Reason.STORAGE_FULL
    agent = start(site)
    await hub.until(lambda: hub.headers)
    await kill(agent)
    hub.refusal = None
    again = AddOne()
    agent = start(site, again)
    await hub.until(lambda: hub.complete)
    assert hub.headers[0].digest == hub.headers[-1].digest
    assert (again.trained, again.evaluated) == ([], 0)


async def test_a_repaired_trainer_makes_a_rejected_update_again_and_only_once(site, hub, start, train):
    trained = []
    for rejections in (0, 1, 1):
        hub.instruction = train()
        hub.instruction.train.rejections = rejections
        hub.headers.clear()
        program = AddOne()
        agent = start(site, program)
        await hub.until(lambda: hub.headers)
        await kill(agent)
        trained.append(program.trained)

    assert trained == [[1], [1], []]


async def test_an_interrupted_download_is_resumed(site, hub, start, train):
    hub.fetch_fails_after = 2
    hub.instruction = train()
    start(site)
    await hub.until(lambda: hub.complete)
    assert hub.fetches[:2] == [0, 2 << 20]


async def test_a_model_with_a_wrong_digest_is_downloaded_again(site, hub, start, train, model):
    good = hub.models[model[1]]
    hub.models[model[1]] = good[:-1] + b"x"
    hub.instruction = train()
    start(site)
    await hub.until(lambda: len(hub.fetches) > 1)
    hub.models[model[1]] = good
    await hub.until(lambda: hub.complete)


async def test_an_interrupted_submission_is_repeated(site, hub, start, train):
    hub.fails_after = 1
    hub.receipts_lost = 1
    hub.instruction = train()
    start(site)
    await hub.until(lambda: hub.complete and not hub.receipts_lost)
    assert len({header.digest for header in hub.headers}) == 1


@pytest.mark.parametrize("reason", [Reason.BAD_SAMPLE_COUNT, Reason.BAD_METRICS, Reason.FILTER_FAILED])
async def test_a_refusal_that_keeps_a_round_from_closing_reaches_the_hub_as_a_failure(site, hub, start, train, reason):
    rounds = site.plan.rounds.model_copy(update={"quorum": len(site.plan.sites)})
    site.plan = site.plan.model_copy(update={"rounds": rounds})
    hub.instruction = train(1)
    hub.refusal = reason
    assert await refusal_of(start(site)) is reason
    assert (await hub.receive("failure")).reason == reason


async def test_refused_scores_are_not_sent_for_ever(site, hub, start):
    agent = start(site)
    await hub.attached.wait()
    hub.send(pb.HubMessage(abort=pb.Refusal(reason=Reason.BAD_METRICS)))
    assert await refusal_of(agent) is Reason.BAD_METRICS
    assert (await hub.receive("failure")).reason == Reason.BAD_METRICS


async def test_an_agent_continues_with_the_next_round_when_one_is_closed(site, hub, start, train, program):
    hub.instruction = train(1)
    hub.refusal = Reason.ROUND_CLOSED
    start(site)
    await hub.until(lambda: hub.headers)
    hub.refusal = None
    hub.send(train(2))
    await hub.until(lambda: hub.complete)
    assert program.trained == [1, 2]


async def test_an_empty_dataset_is_reported_and_ends_the_agent(site, hub, start, program):
    program.refusal = RefusedError(Reason.DATASET_EMPTY, "no case in /data")
    assert await refusal_of(start(site)) is Reason.DATASET_EMPTY
    assert (await hub.receive("failure")).reason == "DatasetEmpty"


@pytest.mark.parametrize("has_begun", [False, True])
async def test_a_site_that_needs_a_new_approval_does_not_leave_the_job(site, hub, start, train, program, has_begun):
    agent = start(site)
    if has_begun:
        await hub.attached.wait()
        hub.send(train())
    program.refusal = RefusedError(Reason.HELD_OUT_CHANGED)
    assert await refusal_of(agent) is Reason.HELD_OUT_CHANGED

    program.refusal = RefusedError(Reason.DATASET_EMPTY)
    await refusal_of(start(site))
    assert (await hub.receive("failure")).reason == "DatasetEmpty"  # the first failure that the hub receives


async def test_a_failure_is_reported_again_if_the_connection_to_the_hub_breaks(site, hub, start, program):
    program.refusal = RefusedError(Reason.DATASET_EMPTY, "no case in /data")
    hub.failures_lost = 1
    assert await refusal_of(start(site)) is Reason.DATASET_EMPTY
    for _ in range(2):
        assert (await hub.receive("failure")).reason == "DatasetEmpty"


async def test_a_permanent_failure_is_reported_and_ends_the_agent(site, hub, start, train, program):
    agent = start(site)
    await hub.attached.wait()
    program.refusal = RefusedError(Reason.TRAINING_FAILED, "the loss is not finite")
    hub.send(train())
    assert await refusal_of(agent) is Reason.TRAINING_FAILED
    assert (await hub.receive("failure")).reason == "TrainingFailed"
    assert program.finished is False


@pytest.mark.parametrize(
    ("message", "are_kept"),
    [
        (FINISH, False),
        (pb.HubMessage(abort=pb.Refusal(reason=Reason.CANCELLED)), False),
        (pb.HubMessage(abort=pb.Refusal(reason=Reason.OLD_ATTEMPT)), True),
        (None, False),
    ],
)
async def test_prepared_cases_are_deleted_when_the_site_is_done_with_the_job(
    message, are_kept, site, hub, start, program, tmp_path, monkeypatch
):
    monkeypatch.setenv(FOLDER, str(tmp_path / "cases"))
    (tmp_path / "cases").mkdir()
    (tmp_path / "cases/1.case").touch()
    if message is None:
        program.refusal = RefusedError(Reason.DATASET_EMPTY, "all patients have opted out")
    agent = start(site)
    if message is not None:
        await hub.attached.wait()
        hub.send(message)
    await asyncio.gather(agent, return_exceptions=True)
    assert (tmp_path / "cases/1.case").exists() == are_kept


async def test_an_expired_token_ends_the_agent(site, hub, start, program):
    yesterday = datetime.now(UTC) - timedelta(days=1)
    assert (
        await refusal_of(start(site, not_before=yesterday - timedelta(days=1), expires=yesterday))
        is Reason.JOB_TOKEN_EXPIRED
    )
    assert program.finished is False


async def test_a_renewed_token_is_used_after_the_old_one_expired(site, hub, start, tmp_path):
    agent = start(site, expires=datetime.now(UTC) + timedelta(seconds=5))
    await hub.attached.wait()
    hub.attached.clear()
    (tmp_path / "job-token").write_bytes(site.envelope())
    await hub.attached.wait()
    hub.send(FINISH)
    await agent


async def test_a_transfer_is_retried_with_a_renewed_token(site, hub, start, train, program, tmp_path):
    class ExpiredThenRenewed:
        @property
        def value(self):
            hub.refusal = None
            (tmp_path / "job-token").write_bytes(site.envelope(token_id="token-2"))
            return Reason.JOB_TOKEN_EXPIRED.value

    hub.refusal = ExpiredThenRenewed()
    hub.instruction = train()
    start(site)
    await hub.until(lambda: hub.complete)
    assert len(hub.headers) == 2
    assert site.audit.of("update")[-1]["token"] == "token-2"


async def test_a_transfer_with_an_expired_token_ends_the_agent(site, hub, start, train, program):
    hub.refusal = Reason.JOB_TOKEN_EXPIRED
    hub.instruction = train()
    assert await refusal_of(start(site)) is Reason.JOB_TOKEN_EXPIRED
    assert program.finished is False


async def test_an_abort_ends_the_agent_unless_its_reason_is_temporary(site, hub, start):
    agent = start(site)
    await hub.attached.wait()
    hub.attached.clear()
    hub.send(pb.HubMessage(abort=pb.Refusal(reason=Reason.STORAGE_FULL)))
    await hub.attached.wait()
    hub.send(pb.HubMessage(abort=pb.Refusal(reason=Reason.OLD_ATTEMPT)))
    assert await refusal_of(agent) is Reason.OLD_ATTEMPT


async def test_chunks_of_a_model_keep_a_session_without_heartbeats_open(connected_site, model, tmp_path, monkeypatch):
    site = connected_site
    loop = asyncio.get_running_loop()
    job = pb.JobRef(uid=site.plan.job.uid, attempt=1)
    ref = pb.ModelRef(digest=model[1], nbytes=model[0].stat().st_size)
    name = gateway_name(SITE, FEDERATION)
    now = loop.time()
    monkeypatch.setattr(loop, "time", lambda: now)
    async with GatewayClient(f"127.0.0.1:{site.port}", name, site.folder / "tls/ca.crt", tmp_path) as client:

        async def listen():
            async with client.until_silent():
                await asyncio.Event().wait()

        listening = asyncio.create_task(listen())
        for number in range(4):
            now += 0.75 * SILENCE_S
            await client.fetch(site.envelope(), job, ref, tmp_path / f"{number}.safetensors")
        assert not listening.done()
        now += 2 * SILENCE_S
        with pytest.raises(TimeoutError):
            await listening
        monkeypatch.undo()


@pytest.mark.parametrize("error", [RefusedError(Reason.STORAGE_FULL), OSError(errno.ENOSPC, "No space left on device")])
async def test_a_round_that_meets_a_full_disk_is_repeated_without_a_new_instruction(site, hub, start, train, error):
    errors = [error] * 4

    class OnAFullDisk(AddOne):
        async def run(self, task, report):
            if errors:
                raise errors.pop()
            return await super().run(task, report)

    hub.instruction = train()
    start(site, OnAFullDisk())
    await hub.until(lambda: hub.complete)
    assert len(hub.certificates) == 1  # a reconnection would have repeated the instruction


@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_bytes(bytes(path.stat().st_size))])
async def test_a_stored_update_that_a_power_cut_has_damaged_is_made_again(site, hub, start, train, tmp_path, damage):
    hub.instruction = train()
    hub.refusal = Reason.STORAGE_FULL
    agent = start(site)
    await hub.until(lambda: hub.headers)
    await kill(agent)
    (stored,) = tmp_path.glob("trainer/*/updates/1.safetensors")
    damage(stored)
    hub.refusal = None
    again = AddOne()
    start(site, again)
    await hub.until(lambda: hub.complete)
    assert again.trained == [1]


async def test_dp_sgd_whose_fixed_noise_would_exceed_the_budget_is_refused_before_it_trains(site, start, program):
    # Three steps on all 20 patients are one Gaussian release with μ = 1, whose ε is 4.377.
    training = Training(batch_size=20, local_steps=1, differential_privacy=DifferentialPrivacy(noise_multiplier=3**0.5))
    site.plan = site.plan.model_copy(update={"training": training})

    with pytest.raises(RefusedError, match=r"ε would be 4\.37") as refused:
        await start(site, patient_budget=PatientBudget(epsilon=4))
    assert (refused.value.reason, program.trained) == (Reason.BUDGET_SPENT, [])


async def test_reporting_a_preparation_does_not_let_a_job_pass_the_budget(site, hub, start):
    class Preparing(AddOne):
        async def start(self):
            await hub.receive("hello")
            return await super().start()

    training = Training(batch_size=20, local_steps=1, differential_privacy=DifferentialPrivacy(noise_multiplier=3**0.5))
    site.plan = site.plan.model_copy(update={"training": training})
    agent = start(site, Preparing(), absence_s=0, patient_budget=PatientBudget(epsilon=4))
    assert await refusal_of(agent) is Reason.BUDGET_SPENT


async def test_the_hub_sees_that_an_evaluation_advances_although_its_fraction_is_withheld(site, hub, start, evaluate):
    hub.instruction = evaluate
    start(site, min_cases=3)
    while (progress := await hub.receive("progress")).stage != "evaluate":
        pass
    assert (progress.advances, progress.fraction) == (True, 0)


async def test_a_rounds_validation_extends_its_deadline_and_its_training_does_not(site, hub, start, train):
    hub.instruction = train()
    start(site)
    advances = {}
    while "submit" not in advances:
        progress = await hub.receive("progress")
        advances[progress.stage] = progress.advances
    assert (advances["evaluate"], advances["train"], advances["submit"]) == (True, False, False)


@pytest.mark.parametrize("is_external", [True, False])
async def test_a_site_reports_a_long_preparation_and_then_its_cases(site, hub, start, is_external):
    class Preparing(AddOne):
        async def start(self):
            await self.may_continue.wait()
            return Cases(training=0, validation=0, skipped=7)

    program = Preparing()
    program.may_continue.clear()
    changes = {
        "sites": ("elsewhere", site.token().site),
        "evaluation": site.plan.evaluation.model_copy(update={"external_sites": (site.token().site,)}),
        "rounds": site.plan.rounds.model_copy(update={"quorum": 1}),
    }
    if is_external:
        site.plan = site.plan.model_copy(update=changes)
    hub.heartbeat_s = 0.01
    start(site, program, absence_s=0)
    assert (await hub.receive("hello")).is_preparing
    progress = await hub.receive("progress")
    assert (progress.advances, progress.fraction) == (True, 0)
    program.may_continue.set()
    assert (await hub.receive("hello")).skipped_cases == 7


async def test_a_wait_for_the_gpu_is_reported_at_once_and_with_nothing_else(site, hub, start):
    class Waiting(AddOne):
        async def start(self):
            self.gpu_wait.report(True)
            await self.may_continue.wait()
            self.gpu_wait.report(False)
            return await super().start()

    program = Waiting()
    program.may_continue.clear()
    hub.heartbeat_s = 0.01
    start(site, program)
    assert (await hub.receive("hello")).is_preparing

    progress = await hub.receive("progress")

    assert {field.name for field, _ in progress.ListFields()} == {"stage", "loss", "advances", "waits_for_gpu"}
    assert progress.stage == "wait", "a gateway of 0.13 refuses any new stage"
    assert site.sample("trainer_stage", stage="gpu-busy") == 1
    program.may_continue.set()
    assert (await hub.receive("hello")).training_cases == 20
