"""The folder, credentials and records of a local run; tests/process tests its processes."""

import asyncio
import stat
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import grpc
import pytest
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.properties import SHARED_FIXTURES

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Attempt, Folder, locked
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import begin
from fedward_cli.local.credentials import issue_certificates, with_starting_terms, write_job_tokens
from fedward_cli.local.processes import Ports
from fedward_cli.observation.observe import History, observe
from fedward_cli.observation.outcome import Ending, result_of
from fedward_cli.records import METRICS, ROUNDS, read_closed, read_rounds
from fedward_protocol import rpc
from fedward_protocol.job_token import verify
from fedward_protocol.pki import Authority, Identity, aggregator_name
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationServicer, add_FederationServicer_to_server

NOW = datetime(2026, 1, 2, tzinfo=UTC)
COUNT, SITES = 3, ("north", "south")


@pytest.fixture
def folder(tmp_path):
    made = Folder(tmp_path / "out")
    made.make()
    return made


def test_running_a_job_again_starts_its_next_attempt(folder, documents):
    first, second = begin(folder, documents), begin(folder, documents)

    assert (first.number, second.number) == (1, 2)
    assert first.plan == second.plan


def test_another_plan_is_refused_with_the_differences(folder, documents, good, write):
    begin(folder, documents)
    other = load_job(write(good), ["rounds.count=5", "training.loss=DiceCE"])

    with pytest.raises(InputError, match="contains a run with different settings") as error:
        begin(folder, other)

    assert error.value.messages[1:] == (
        "  rounds.count: was 3, is 5",
        "  training.loss: was DiceFocal, is DiceCE",
    )


def test_other_data_are_refused(folder, good, write):
    before = load_job(write(good))
    begin(folder, before)
    with pytest.raises(InputError, match="contains a run on other data") as error:
        begin(folder, load_job(write(good.replace("data/north", "data/new"))))
    root = before.path.parent / "data"
    assert error.value.messages[1] == f"  north: was {root / 'north'}, is {root / 'new'}"


def test_a_folder_in_use_is_refused(folder):
    with locked(folder), pytest.raises(InputError, match="another `fedward run` is using it"), locked(folder):
        pass
    with locked(folder):
        pass


def test_job_tokens_carry_the_policy_and_only_the_owner_can_read_keys(folder, documents):
    attempt = begin(folder, documents)
    issue_certificates(folder, attempt.plan, NOW)
    write_job_tokens(folder, documents, attempt, "127.0.0.1:4711", NOW)
    key = load_pem_public_key(folder.operator_key.read_bytes())

    token = verify(folder.job_token("south").read_bytes(), key, NOW, "south")

    assert [each.name for each in token.required_filters] == ["normClip"]
    assert (token.budget.epsilon, token.exports) == (8, ("casesPerSecond",))
    assert token.plan_digest == attempt.plan.digest().hex()
    keys = [*folder.run.rglob("tls.key"), *folder.run.glob("orders/*")]
    assert {stat.S_IMODE(each.stat().st_mode) for each in keys} == {0o600}
    assert (len(keys), stat.S_IMODE(folder.run.stat().st_mode)) == (6, 0o700)


def test_a_begun_run_keeps_its_min_cases_unless_the_policy_states_another(folder, documents, good, write):
    lenient = good.replace("exactResults: true}", "exactResults: true, minCases: 0}")
    lenient = lenient.replace("exactResults: true\n", "exactResults: true\n    minCases: 0\n")
    begun = load_job(write(lenient))
    attempt = begin(folder, begun)
    issue_certificates(folder, attempt.plan, NOW)
    write_job_tokens(folder, begun, attempt, "127.0.0.1:4711", NOW)
    text = lenient.replace("  privacy: {exactResults: true, minCases: 0}\n", "").replace("minCases: 0", "minCases: 5")
    job = load_job(write(text))
    assert job.min_cases == {"north": 5, "south": 5}

    resumed = with_starting_terms(job, folder)

    assert resumed.min_cases == {"north": 0, "south": 5}
    assert resumed.objections(attempt.plan, "north", is_new=False) == []


def test_a_job_that_only_scores_hides_the_training_cases_of_a_site_that_requires_secure_aggregation(folder, documents):
    south = documents.policies["south"]
    privacy = south.spec.privacy.model_copy(update={"require_secure_aggregation": True})
    strict = south.model_copy(update={"spec": south.spec.model_copy(update={"privacy": privacy})})
    job = replace(documents, policies={**documents.policies, "south": strict})
    attempt = begin(folder, documents)
    plan = attempt.plan.model_copy(update={"rounds": attempt.plan.rounds.model_copy(update={"count": 0})})
    issue_certificates(folder, plan, NOW)
    write_job_tokens(folder, job, replace(attempt, plan=plan), "127.0.0.1:4711", NOW)
    key = load_pem_public_key(folder.operator_key.read_bytes())

    tokens = {site: verify(folder.job_token(site).read_bytes(), key, NOW, site) for site in plan.sites}

    assert {site: token.hides_training_cases for site, token in tokens.items()} == {"north": False, "south": True}


def part(number, site, dice=0.5, samples=10):
    return pb.Observation(
        site_round=pb.SiteRound(
            round=number,
            site=site,
            samples=samples,
            report=pb.UpdateReport(metrics={"dice": pb.MeanMetric(sum=dice * 2, count=2)}, train_loss=0.3),
            release=pb.Release(filters=["normClip"], nbytes_in=1200),
            nbytes=1000 if samples else 0,
            received_at=100.0 * number + 3,
            evaluated_round=number - 1 if samples else number,
        )
    )


def closed(number):
    return pb.Observation(
        round_closed=pb.RoundClosed(round=number, sites=SITES, opened_at=100.0 * number, closed_at=100.0 * number + 5)
    )


def status(state="Training"):
    model = pb.ModelRef(round=COUNT, digest=b"\1" * 32, nbytes=2000)
    sites = [pb.SiteStatus(name=site, state="Training", training_cases=10) for site in SITES]
    return pb.Observation(status=pb.JobStatus(state=state, attempt=1, latest=model, best=model, sites=sites))


def observations():
    found = [status()]
    for number in range(1, COUNT + 1):
        found += [*(part(number, site) for site in SITES), closed(number)]
    return [*found, part(COUNT, "north", 0.8, 0), part(COUNT, "south", 0.6, 0), status("Completed")]


@settings(suppress_health_check=SHARED_FIXTURES, max_examples=30)
@given(data=st.data())
def test_each_record_is_written_once_despite_crashes_and_repetitions(data, tmp_path):
    for name in (METRICS, ROUNDS):
        (tmp_path / name).unlink(missing_ok=True)
    whole = observations()
    for stop in data.draw(st.lists(st.integers(0, len(whole)), max_size=4)):
        history = History(tmp_path)
        for observation in whole[:stop]:
            history.take(observation)
        for name in (METRICS, ROUNDS):
            with (tmp_path / name).open("a") as file:
                file.write('{"round": 1, "si')
    history = History(tmp_path)
    for observation in [*whole, *whole]:
        history.take(observation)

    found = [(record.round, record.site, record.evaluated_round) for record in read_rounds(tmp_path)]

    assert len(found) == len(set(found)) == (COUNT + 1) * len(SITES)
    assert [each.round for each in read_closed(tmp_path)] == list(range(1, COUNT + 1))


def test_the_result_has_the_metrics_of_the_final_model(tmp_path, documents):
    history = History(tmp_path)
    for observation in observations():
        history.take(observation)

    result = result_of(Attempt(documents.plan(), 1), history, NOW, Ending("Completed", NOW))

    assert [(site.name, site.state, site.rounds) for site in result.sites] == [(site, "Finished", 3) for site in SITES]
    assert result.metrics["dice"] == pytest.approx(0.7)
    assert (result.rounds_done, result.sites[0].nbytes_up) == (COUNT, COUNT * 1000)


def test_a_completed_job_without_its_metric_has_a_problem(tmp_path, documents):
    history, ended = History(tmp_path), status("Completed")
    for is_reported, problems in ((False, [("BadMetrics", None)]), (True, [])):
        if is_reported:
            ended.status.metrics["dice"] = 0.7
        history.take(ended)
        result = result_of(Attempt(documents.plan(), 1), history, NOW, Ending("Completed", NOW))
        assert [(each.reason, each.site) for each in result.problems] == problems


def test_impossible_numbers_of_a_site_are_dropped(tmp_path):
    observation = part(1, "north")
    report, release = observation.site_round.report, observation.site_round.release
    report.fetch_seconds, report.evaluate_seconds, report.train_seconds = float("nan"), -1, 1e300
    report.train_loss = float("inf")
    report.metrics["odd"].sum = 1e308
    release.epsilon, release.spent_epsilon = float("inf"), float("nan")
    history = History(tmp_path)

    for each in (observation, closed(1)):
        history.take(each)

    (record,) = read_rounds(tmp_path)
    assert (record.seconds.fetch, record.seconds.evaluate, record.seconds.train) == (0, 0, 0)
    assert (record.train_loss, set(record.metrics)) == (None, {"dice"})
    assert (record.release.epsilon, record.release.spent_epsilon) == (0, 0)


class Aggregator(FederationServicer):
    """Fails in its first two calls, and ends the job in the third without closing the stream."""

    calls = 0

    async def Observe(self, request, context):  # noqa: N802
        assert rpc.peer_identity(context).role == "hub"
        self.calls += 1
        yield status()
        if self.calls == 1:
            return
        if self.calls == 2:
            raise RuntimeError("the aggregator crashed")
        yield status("Completed")
        yield closed(COUNT)
        await asyncio.Event().wait()


async def test_an_observer_reconnects_until_the_job_has_ended(documents):
    plan, now, day = documents.plan(), datetime.now(UTC), timedelta(days=1)
    authority = Authority.create(plan.federation, now)
    name = aggregator_name(plan.job.name, plan.job.namespace, plan.federation)
    own = authority.issue(Identity(plan.federation, "job", plan.job.uid), [name], now, day)
    hub = authority.issue(Identity(plan.federation, "hub"), [], now, day)
    seen = []
    with Ports() as ports:
        address, server = ports.reserve(), grpc.aio.server(options=rpc.SERVER_OPTIONS)
        add_FederationServicer_to_server(Aggregator(), server)
        credentials = rpc.server_credentials(lambda: own, require_client=True)
        server.add_secure_port(address, credentials)
        await server.start()
        await observe(address, hub, plan, 7, seen.append)
        await server.stop(None)

    assert [each.status.state or each.WhichOneof("body") for each in seen] == [
        *("Training", "Training", "Training", "Completed", "round_closed"),
    ]


def test_scores_of_another_model_are_not_those_of_the_final_one(tmp_path, documents):
    history = History(tmp_path)
    ended = status("Completed")
    ended.status.sites[1].metrics["dice"].CopyFrom(pb.MeanMetric(sum=0.2, count=2))
    for observation in (part(COUNT, "south", 0.1), closed(COUNT), part(COUNT, "north", 0.8, 0), ended):
        history.take(observation)

    result = result_of(Attempt(documents.plan(), 1), history, NOW, Ending("Completed", NOW))

    assert result.metrics == {"dice": pytest.approx(0.8)}
    assert any("leave out south" in problem.detail for problem in result.problems)
