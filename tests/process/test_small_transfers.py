"""Only what changes travels, also beside sites and hubs of the last release."""

import asyncio
import subprocess
from contextlib import ExitStack
from datetime import UTC, datetime
from operator import methodcaller
from pathlib import Path

import numpy as np
import pytest
import yaml
from safetensors.numpy import load_file
from tests import releases
from tests.process import fine_tuning_program
from tests.process.fine_tuning_program import HEAD, initial_model, step
from tests.process.toy_federation import SITES, documents, federate

from fedward_cli.folders.run import Folder
from fedward_cli.local.attempts import begin
from fedward_cli.local.credentials import issue_certificates, write_job_tokens
from fedward_cli.local.plan import plan_document
from fedward_cli.local.processes import Addresses, Commands, Ports
from fedward_cli.observation.observe import observe
from fedward_cli.records import read_closed, read_rounds
from fedward_cli.terminal.view import Lines
from fedward_cli.tracking.points import points_of
from fedward_server.journal import read_events

pytestmark = pytest.mark.process

PROGRAM = Path(fine_tuning_program.__file__)
SETTINGS = (f"model.script.entry={PROGRAM.name}", "model.local=[own]", "aggregation.serverMomentum=0")
ALONE = ("sites.names=[north]", "rounds.minSites=1")
HEAD_NBYTES = 4 * HEAD


def run_mixed(folder, old, *settings, upgraded=()):
    """Run a job whose processes in `old` are of the last release; return its last model and the updates of round 2.

    The gateways of the sites in `upgraded` are of the last release until the job waits for them.
    """
    old = {*old, *(f"gateway-{site}" for site in upgraded)}
    job = documents(folder, (*SETTINGS, *settings), PROGRAM)
    out = Folder(folder / "out")
    out.make()
    attempt = begin(out, job)
    sites = attempt.plan.sites
    with Ports() as ports, ExitStack() as stack:

        def start(name, command_of):
            command = command_of(plain if name in old else forking)
            argv, variables = command.argv, dict(command.environment)
            if name in old:
                variables["PYTHONPATH"] = releases.environment(releases.RELEASES[-1])["PYTHONPATH"]
            process = stack.enter_context(subprocess.Popen(argv, env=variables))
            stack.callback(process.kill)
            return process

        probes = {name: ports.reserve() for name in ("aggregator", *(f"gateway-{site}" for site in sites))}
        addresses = Addresses(ports.reserve(), {site: ports.reserve() for site in sites}, probes)
        hub = issue_certificates(out, attempt.plan, datetime.now(UTC))
        write_job_tokens(out, job, attempt, addresses.aggregator, datetime.now(UTC))
        plain = Commands(out, attempt, addresses)
        forking = Commands(out, attempt, addresses, folder / "programs")  # the shared servers have today's code
        start("initialise", Commands.initialise)
        start("aggregator", Commands.aggregator)
        gateways, trainers = {}, []
        for site in sites:
            gateways[site] = start(f"gateway-{site}", methodcaller("gateway", site))
            trainers.append(start(f"trainer-{site}", methodcaller("trainer", site, job.data_folder(site))))
        if upgraded:
            asyncio.run(wait_until_named(addresses.aggregator, hub, attempt.plan, upgraded))
        for site in upgraded:
            gateways[site].terminate()
            gateways[site].wait()
            old.remove(f"gateway-{site}")
            start(f"gateway-{site}", methodcaller("gateway", site))
        for trainer in trainers:
            assert trainer.wait() == 0
    arrived = [event for event in read_events(out.aggregator / "journal.db") if event.kind == "UpdateArrived"]
    return out.aggregator / "models/00003.safetensors", {each.site: each for each in arrived if each.round == 2}


async def wait_until_named(address, credentials, plan, sites):
    """Observe a job until it asks for the upgrade of exactly these sites."""
    named = asyncio.Event()

    def take(observation):
        if observation.status.obstacle.message.endswith(f"upgrade {', '.join(sites)}"):
            named.set()

    observer = asyncio.create_task(observe(address, credentials, plan, 1, take))
    await named.wait()
    observer.cancel()


def check_model(path, sites, tolerance=1e-5):
    expected = initial_model()
    for name, number in (("head", 1), ("head", 2), ("head", 3), ("late", 3)):
        expected[name] += np.mean([step(site + name, number) for site in sites], axis=0)
    model = load_file(path)
    for name, values in expected.items():
        np.testing.assert_allclose(model[name], values, rtol=0, atol=0 if name in ("backbone", "own") else tolerance)


@pytest.mark.extended
def test_a_secure_job_waits_until_the_gateways_of_the_last_release_are_upgraded(tmp_path):
    model, updates = run_mixed(tmp_path, ["trainer-east"], "aggregation.secure=true", upgraded=["east", "north"])
    check_model(model, SITES)
    assert [updates[site].nbytes for site in SITES] == pytest.approx([HEAD_NBYTES] * 3, abs=100)


@pytest.mark.extended
def test_an_image_of_the_last_release_takes_part_in_a_sum_with_wider_ranges(tmp_path):
    model, _ = run_mixed(tmp_path, ["trainer-north"], "aggregation.secure=true", "model.script.args=[--many]")
    check_model(model, SITES)
    assert any(event.added_bits for event in read_events(model.parents[1] / "journal.db") if event.kind == "SumBegun")


def test_a_secure_job_in_int8_exchanges_only_its_changed_tensors(tmp_path):
    settings = (*SETTINGS, "aggregation.secure=true", "transport.encoding=int8")
    result = federate(tmp_path, overrides=settings, program=PROGRAM)
    check_model(tmp_path / "out/model.safetensors", SITES, tolerance=1e-3)
    assert result.model.parameters == 23 * HEAD
    second = next(each for each in read_rounds(tmp_path / "out") if each.round == 2)
    assert second.nbytes_up == pytest.approx(HEAD_NBYTES / 2, rel=0.01)
    assert second.nbytes_down == pytest.approx(HEAD_NBYTES / 4, rel=0.03)
    history = read_events(Folder(tmp_path / "out").aggregator / "journal.db")
    # Round 3 unfreezes a tensor.
    assert [event.is_compact for event in history if event.kind == "SumBegun"] == [True, True, False]


@pytest.mark.thorough
def test_a_secure_program_may_untie_parameters_after_it_has_connected(tmp_path):
    federate(tmp_path, overrides=(*SETTINGS, "aggregation.secure=true", "model.script.args=[--untie]"), program=PROGRAM)
    model = load_file(tmp_path / "out/model.safetensors")
    first = initial_model()["head"]
    change = sum(step(f"{site}head", number) for site in SITES for number in (1, 2, 3)) / len(SITES)
    np.testing.assert_allclose(model["head"], first + change, rtol=0, atol=1e-5)
    np.testing.assert_array_equal(model["tied"], first)


@pytest.mark.extended
@pytest.mark.parametrize(
    "old", [["aggregator"], ["gateway-north", "trainer-north"], ["trainer-north"]], ids=["hub", "site", "image"]
)
def test_the_last_release_exchanges_only_changes_with_this_one(tmp_path, old):
    model, updates = run_mixed(tmp_path, old, *ALONE)
    check_model(model, ["north"])
    assert updates["north"].nbytes == updates["north"].nbytes_down == pytest.approx(HEAD_NBYTES, rel=0.01)


def test_int8_takes_a_quarter_in_both_directions_as_planned(tmp_path):
    settings = (*SETTINGS, *ALONE, "transport.encoding=int8", "model.trainable=[head, tied, late]")
    assert federate(tmp_path, overrides=settings, program=PROGRAM).state == "Completed"
    check_model(tmp_path / "out/model.safetensors", ["north"], tolerance=1e-3)
    _, second, third, _ = read_rounds(tmp_path / "out")
    assert second.nbytes_up == second.nbytes_down == pytest.approx(HEAD_NBYTES / 4, rel=0.03)
    planned = yaml.safe_load(plan_document(documents(tmp_path, settings, PROGRAM)))["traffic"]
    assert planned["uploadPerSiteAndRound"] == planned["downloadPerSiteAndRound"] == "40.6 kB"
    assert third.nbytes_up == pytest.approx(40_600, rel=0.01)


def test_changing_a_tensor_that_is_not_trainable_fails_the_job(tmp_path):
    result = federate(tmp_path, overrides=(*SETTINGS, *ALONE, "model.trainable=[head, tied]"), program=PROGRAM)
    assert result.state == "Failed"
    assert "training changed late; add it to model.trainable" in result.model_dump_json()


def test_a_run_with_noise_and_masks_reports_its_epsilon_and_the_changed_backbone(tmp_path):
    noise = "privacy.filters=[{name: gaussianNoise, maxNorm: 0.001, multiplier: 5}]"
    settings = (*SETTINGS, noise, "aggregation.secure=true", "rounds.count=1")
    lines = []
    result = federate(tmp_path, Lines(lines.append), settings, PROGRAM)
    assert [site.spent_epsilon > 0 for site in result.sites] == [True] * 3
    trained = [each for each in read_rounds(tmp_path / "out") if each.has_update]
    parts = [each.model_copy(update={"train_loss": loss}) for each, loss in zip(trained, (1, 2, 6), strict=True)]
    points = points_of(parts, read_closed(tmp_path / "out")[0], "dice")
    assert [each.value for each in points if each.key == "train_loss"] == [3]
    (problem,) = result.problems
    assert "noise changes frozen tensors such as backbone" in problem.detail
    assert "\n".join(lines).count(f"warning: {problem.detail}") == 1
