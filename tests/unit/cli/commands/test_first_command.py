"""`fedward run` and `fedward predict` on machines with an old card, a full card, or no internet."""

import hashlib
import http.server
import json
import os
import socket
import subprocess
import sys
import threading

import numpy as np
import pytest
from PIL import Image
from tests.unit.cli import trained_models as models
from tests.unit.cli.planning.begun_runs import start
from tests.unit.imaging.survey import sites
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.errors import InputError
from fedward_cli.jobs import machine
from fedward_cli.jobs.automatic import configure_job, sourceless_spec
from fedward_cli.jobs.duration import announce_duration
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.devices import announcement
from fedward_cli.local.plan import caveats
from fedward_imaging.training.pretrained import find_weights
from fedward_protocol.plan import Model, Script
from fedward_protocol.pretrained import PretrainedWeights
from fedward_protocol.reasons import RefusedError

GIB = 2**30


@pytest.fixture
def install_cards(monkeypatch):
    """Return a function that gives the machine cards with so many free bytes; a card with 0 fails its check."""

    def forget():
        machine._examine.cache_clear()
        machine.gpus.cache_clear()

    def install(sizes):
        cards = [{"card": "Tesla T4", "precision": "float16"} if size else {} for size in sizes]
        report = json.dumps({"sizes": sizes, "cards": cards, "problem": None if all(sizes) else "no kernel image"})
        monkeypatch.delenv(machine.VISIBLE_GPUS, raising=False)
        monkeypatch.setattr(machine, "_DRIVERS", ["/dev/null"])
        monkeypatch.setattr(machine, "_EXAMINE", f"print({report!r})")
        forget()

    yield install
    forget()


@pytest.mark.torch
@pytest.mark.parametrize(
    ("free", "effort", "visible", "warns"),
    [
        ([8 * GIB], None, "0", False),
        ([8 * GIB], "quick", "0", False),
        ([0, 8 * GIB], None, "1", True),
        ([GIB // 2, 8 * GIB], None, "1", False),
        ([0], None, "", True),
        ([GIB // 2], None, "", True),
        ([7 * GIB // 8], "quick", "", True),
    ],
)
def test_only_a_usable_card_selects_the_long_training(free, effort, visible, warns, install_cards, tmp_path):
    install_cards(free)
    sites.site(tmp_path / "north")
    settings = ["rounds.count=1000", "training.localSteps=90", *([f"model.auto.effort={effort}"] if effort else [])]
    job = configure_job(load_job(None, settings, {"north": tmp_path / "north"}, spec=sourceless_spec()), print)
    plan = job.plan()
    lines = []

    announce_duration(job, plan, lines.append)

    is_full = bool(visible) and effort is None
    assert (plan.model.network.args["filters"][0] == 32) == is_full
    assert ["5 hours" in line and "--effort quick" in line for line in lines] == [True] * is_full
    assert machine.visible_gpus(plan) == {"north": visible}
    assert bool(machine.gpu_warning() or machine.gpu_shortage(plan)) == warns


@pytest.mark.torch
def test_with_a_card_for_each_site_the_largest_site_decides_the_duration(install_cards, tmp_path):
    install_cards([8 * GIB, 8 * GIB])
    folders = {
        name: sites.site(tmp_path / name, [f"{name}{number}" for number in range(cases)])
        for name, cases in (("north", 9), ("south", 3))
    }
    settings = ["rounds.count=1000", "training.localEpochs=30", "training.batchSize=3"]
    job = configure_job(load_job(None, settings, folders, spec=sourceless_spec()), print)
    lines = []

    announce_duration(job, job.plan(), lines.append)

    assert "120,000 training steps, which take 5 hours" in lines[0]  # north takes 90,000 of 0.2 s


@pytest.mark.torch
def test_a_card_that_is_too_small_for_full_gets_quick_unless_full_was_asked_for(install_cards, tmp_path):
    install_cards([GIB])
    for number, pixels in enumerate(np.random.default_rng(0).integers(256, size=(20, 32, 32), dtype=np.uint8)):
        folder = tmp_path / ("benign", "malignant")[number % 2]
        folder.mkdir(exist_ok=True)
        Image.fromarray(pixels).save(folder / f"case{number}.png")
    lines = []

    def configure(*settings):
        given = load_job(
            None,
            ["model.task=classification", "data.targets=[{name: class}]", *settings],
            {"north": tmp_path},
            spec=sourceless_spec(),
        )
        return configure_job(given, lines.append)

    assert configure().job.spec == configure("model.auto.effort=quick").job.spec
    assert sum("using quick effort" in line for line in lines) == 1
    with pytest.raises(InputError, match="fits in memory"):
        configure("model.auto.effort=full")


def test_a_saved_job_does_not_depend_on_this_machines_card(install_cards, command, tmp_path):
    sites.site(tmp_path / "north")

    def saved(free, *options):
        install_cards(free)
        command("run", f"--site=north={tmp_path}/north", *options, "--save", tmp_path / "job.yaml")
        return (tmp_path / "job.yaml").read_text()

    assert saved([8 * GIB]) == saved([])
    assert saved([GIB], "--effort=full") == saved([], "--effort=full")


@pytest.mark.torch
def test_the_review_that_is_suggested_for_a_saved_job_works(command, tmp_path):
    sites.site(tmp_path / "north")
    saved = command("run", f"--site=north={tmp_path}/north", "--set=study.title=Livers", "--save", tmp_path / "a.yaml")
    (review,) = [line.split() for line in saved.out.splitlines() if line.startswith("  fedward review")]
    assert "Livers" in command(*review[1:]).out


@pytest.mark.torch
def test_full_on_a_cpu_is_announced_with_a_warning(install_cards, tmp_path):
    install_cards([])
    settings = ["rounds.count=1000", "training.localSteps=900", "model.auto.effort=full"]
    job = configure_job(load_job(None, settings, {"north": sites.site(tmp_path)}, spec=sourceless_spec()), print)
    lines = []

    announce_duration(job, job.plan(), lines.append)

    assert [line.startswith("warning") and "days" in line for line in lines] == [True]


@pytest.mark.torch
@pytest.mark.parametrize(
    ("free", "settings", "options"),
    [
        ([], [], ["--rounds 6"]),
        ([], ["model.auto.effort=full"], ["--effort quick --rounds 6"]),
        ([], ["rounds.count=100"], []),
        ([], ["model.auto.effort=full", "training.localSteps=1000"], []),
        ([], ["training.batchSize=64"], []),
        ([], ["training.patch=[16,16,16]"], []),
        ([], ["model.auto.effort=full", "evaluation.noise={epsilon: 8, delta: 0.000001}"], []),
        ([40 * GIB], [], []),
    ],
    ids=["quick", "full", "own rounds", "own steps", "few rounds", "short", "private", "gpu"],
)
def test_the_plan_of_a_long_run_on_a_cpu_suggests_a_shorter_one(
    free, settings, options, install_cards, tmp_path, monkeypatch
):
    install_cards(free)
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    settings = ["training.patch=[64,64,64]", *settings]
    job = configure_job(load_job(None, settings, {"north": sites.site(tmp_path)}, spec=sourceless_spec()), print)

    notes = [line for line in caveats(job) if "first result" in line]

    assert [note[note.index("--") :] for note in notes] == options


@pytest.mark.torch
def test_sites_take_turns_on_a_card_instead_of_shrinking_their_steps(install_cards, tmp_path):
    folders = {name: sites.site(tmp_path / name, [f"{name}{number}" for number in range(3)]) for name in "abc"}
    job = load_job(None, ["training.patch=[128,128,128]"], folders, spec=sourceless_spec())
    install_cards([80 * GIB])
    usual = configure_job(job, print).plan()
    assert not machine.takes_turns(usual)

    install_cards([11 * GIB])
    plan = configure_job(job, print).plan()

    assert plan.training == usual.training
    first, *others = machine.gpu_variables(plan, tmp_path).values()
    assert others == [first, first]
    assert int(first["FEDWARD_GPU_MEMORY_BYTES"]) == 8.5 * GIB
    assert first["FEDWARD_GPU_LOCK"].startswith(str(tmp_path))


def test_the_trainers_of_a_script_get_the_number_of_sites_on_their_gpu(install_cards):
    install_cards([6 * GIB, 8 * GIB])
    changes = {"sites": ("a", "b", "c"), "model": Model(script=Script(files={"train.py": "pass"}))}
    variables = machine.gpu_variables(models.organ_plan().model_copy(update=changes))
    assert [each.get("FEDWARD_GPU_SITES") for each in variables.values()] == ["2", None, "2"]


def test_only_sites_that_share_a_card_are_held_to_a_part_of_it(install_cards):
    install_cards([6 * GIB, 8 * GIB])
    plan = models.organ_plan().model_copy(update={"sites": ("a", "b", "c")})
    shared = {"CUDA_VISIBLE_DEVICES": "0,1", "FEDWARD_GPU_MEMORY_BYTES": str(5 * GIB // 2), "FEDWARD_GPU_SITES": "2"}
    assert machine.gpu_variables(plan) == {"a": shared, "b": {"CUDA_VISIBLE_DEVICES": "1,0"}, "c": shared}
    assert "2.5 GiB" in announcement(plan)


@pytest.mark.parametrize(
    ("free", "training", "expected"),
    [
        ([], {}, "CPU in float32"),
        ([GIB // 2], {}, "CPU in float32"),
        ([8 * GIB], {}, "Tesla T4 in float16"),
        ([8 * GIB], {"amp": False}, "Tesla T4 in float32"),
        ([8 * GIB], {"differentialPrivacy": {"noiseMultiplier": 2}}, "Tesla T4 in float32"),
    ],
)
def test_a_run_names_its_device_and_precision(free, training, expected, install_cards):
    install_cards(free)
    assert expected in announcement(models.organ_plan(**training))


def test_each_site_leaves_room_for_its_cuda_context():
    cards = [machine.Gpu("0", 6 * GIB + 1000)]
    assert [machine.memory_share(cards, count) / GIB for count in (1, 4, 20)] == [5.5, 1, 0]


@pytest.mark.torch
def test_predict_uses_the_cpu_if_the_card_fails_its_check(tmp_path, monkeypatch, capsys):
    import torch

    if torch.cuda.is_available():
        pytest.skip("needs a machine without a GPU")
    plan = models.organ_plan(values=models.VALUES)
    run = models.deliver(tmp_path / "run", plan, agent.create_model(plan, tmp_path))
    scans = models.organ_dataset(tmp_path / "data") / "imagesTr"
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)

    assert models.predict(run, scans, "--out", tmp_path / "out") == 0
    assert capsys.readouterr().err.count("warning: predicting on the CPU") == 1


@pytest.mark.torch
def test_a_prediction_is_repeated_on_the_cpu_after_any_error_of_the_gpu():
    import torch

    from fedward_imaging.training.prediction_device import PredictionDevice

    warnings = []
    device = PredictionDevice(warnings.append)
    device.current = torch.device("meta")  # like a GPU after an illegal access, it returns no weights
    network = torch.nn.Sequential(torch.nn.Linear(2, 2), torch.nn.BatchNorm1d(2)).eval()
    expected = network(torch.ones(1, 2)).tolist()

    def compute():
        if device.current.type != "cpu":
            raise RuntimeError("FIND was unable to find an engine to execute this computation")
        return network(torch.ones(1, 2)).tolist()

    assert [device.run(network, compute) for _ in range(2)] == [expected] * 2
    assert len(warnings) == 1


@pytest.mark.torch
def test_a_server_that_never_answers_gets_one_request(tmp_path, monkeypatch):
    from huggingface_hub import constants

    sites.site(tmp_path / "north", mask=np.tile(sites.liver(), (4, 4, 1)), spacing=(1, 1, 5))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"http://127.0.0.1:{silent.getsockname()[1]}"
        monkeypatch.delenv("FEDWARD_PRETRAINED", raising=False)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", address + "/{repo_id}/{revision}/{filename}")
        monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "cache"))
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
        monkeypatch.setattr(constants, "HF_HUB_DISABLE_TELEMETRY", True)
        monkeypatch.setattr(constants, "HF_HUB_ETAG_TIMEOUT", 0.2)

        with pytest.raises(InputError, match="set FEDWARD_PRETRAINED"):
            start(tmp_path)

        silent.accept()[0].close()
        silent.setblocking(False)
        with pytest.raises(BlockingIOError):
            silent.accept()


@pytest.mark.torch
def test_cached_weights_are_found_without_any_request(tmp_path):
    cached = tmp_path / "hub/models--example--weights/snapshots" / ("a" * 40) / "model.safetensors"
    cached.parent.mkdir(parents=True)
    cached.write_bytes(b"weights")
    weights = PretrainedWeights("example/weights", "a" * 40, hashlib.sha256(b"weights").hexdigest(), "MIT", "made up")
    program = f"from fedward_imaging.training.pretrained import *; print(find_weights({weights!r}))"

    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"http://127.0.0.1:{server.getsockname()[1]}"
        variables = {"PATH": os.environ["PATH"], "HF_HOME": str(tmp_path), "HF_ENDPOINT": address}
        found = subprocess.check_output([sys.executable, "-c", program], env=variables, text=True)

        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    assert found.strip() == str(cached)


@pytest.mark.torch
def test_damaged_weights_are_downloaded_again(tmp_path, monkeypatch):
    from huggingface_hub import constants

    content = b"weights"
    weights = PretrainedWeights("example/weights", "a" * 40, hashlib.sha256(content).hexdigest(), "MIT", "made up")

    class Hub(http.server.BaseHTTPRequestHandler):
        def do_HEAD(self):
            self.send_response(200)
            self.send_header("X-Repo-Commit", weights.revision)
            self.send_header("ETag", weights.sha256)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()

        def do_GET(self):
            self.do_HEAD()
            self.wfile.write(content)

    with http.server.HTTPServer(("127.0.0.1", 0), Hub) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        address = f"http://127.0.0.1:{server.server_port}"
        monkeypatch.delenv("FEDWARD_PRETRAINED", raising=False)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.setattr(constants, "ENDPOINT", address)
        monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", address + "/{repo_id}/{revision}/{filename}")
        monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path))
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
        monkeypatch.setattr(constants, "HF_HUB_DISABLE_TELEMETRY", True)
        try:
            stored = find_weights(weights).resolve()
            stored.chmod(0o600)
            stored.write_bytes(b"damaged")

            with pytest.raises(RefusedError, match=stored.name):
                find_weights(weights, may_download=False)
            assert find_weights(weights).read_bytes() == content
        finally:
            server.shutdown()
