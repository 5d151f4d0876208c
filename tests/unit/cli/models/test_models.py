"""`fedward models`, with a stand-in for kubectl that runs the gateway's program on a folder."""

import hashlib
import json
import sys

import numpy as np
import pytest
import yaml
from safetensors.numpy import load_file, save
from tests.unit.cli.models.stored_models import WEIGHTS, keep, liver_plan

from fedward_cli.errors import InputError
from fedward_cli.folders.trained_model import open_model
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import resolve
from fedward_protocol.normalisation import fedbn_header

KUBECTL = """
import pathlib, subprocess, sys
here = pathlib.Path(__file__).parent
if sys.argv[1] == "get":
    print((here / sys.argv[2]).read_text())
else:
    program = [each.replace("/state", str(here.parent)) for each in sys.argv[sys.argv.index("--") + 2 :]]
    sys.stdout.buffer.write(subprocess.check_output([sys.executable, *program])[:8000])  # the stream breaks silently
"""


@pytest.fixture(autouse=True)
def answer(tmp_path, monkeypatch):
    """Return a function that sets what `kubectl get KIND` prints."""
    kubectl = tmp_path / "bin/kubectl"
    kubectl.parent.mkdir()
    kubectl.write_text(f"#!{sys.executable}{KUBECTL}")
    kubectl.chmod(0o755)
    monkeypatch.setenv("PATH", str(kubectl.parent))
    return lambda kind, document: (kubectl.parent / kind).write_text(json.dumps(document))


@pytest.fixture
def get(tmp_path, command):
    def get(*more, name="liver", code=0):
        return command("models", "get", name, "--from", tmp_path, "--out", tmp_path / "out", *more, code=code)

    return get


def test_a_model_comes_out_of_the_gateways_pod_without_any_code(tmp_path, command, answer):
    keep(tmp_path, liver_plan())
    answer("pods", {"items": [{"metadata": {"name": "gateway"}, "status": {"phase": "Running"}}]})
    command("models", "get", "liver", "-n", "fedward", "--out", tmp_path / "out")
    assert {path.name for path in (tmp_path / "out").iterdir()} == {"receipt.json", "plan.json", "model.safetensors"}
    assert (tmp_path / "out").stat().st_mode & 0o777 == 0o700
    model = open_model(tmp_path / "out")
    assert (model.plan, model.weights.read_bytes()) == (liver_plan(), WEIGHTS)
    answer("pods", {"items": []})
    assert "no gateway runs in the namespace hub" in command("models", "-n", "hub", code=2).err


def test_jobs_of_one_name_are_told_apart_and_never_mixed(tmp_path, get):
    first, second = (keep(tmp_path, liver_plan(uid)).name[:8] for uid in ("uid-00001", "uid-00002"))
    assert second in get(code=2).err
    assert "it has: liver" in get(name="lung", code=2).err
    get(name=first)
    get(name=first)
    assert "contains something else" in get(name=second, code=2).err


def test_the_name_of_a_continued_run_stands_for_its_latest_model(tmp_path, get):
    for count in (4, 8, 6):
        rounds = liver_plan().rounds.model_copy(update={"count": count})
        keep(tmp_path, liver_plan().model_copy(update={"rounds": rounds}), model_round=count)

    get()

    assert open_model(tmp_path / "out").plan.rounds.count == 8


@pytest.mark.parametrize("name", ["plan.json", "model.safetensors"])
def test_a_changed_file_is_refused_in_the_store_and_in_the_copy(tmp_path, get, name):
    folder = keep(tmp_path, liver_plan())
    original = (folder / name).read_bytes()
    (folder / name).write_bytes(original + b" ")
    assert f"{name} is damaged" in get(code=2).err
    (folder / name).write_bytes(original)
    get()
    (tmp_path / "out" / name).write_bytes(original + b" ")
    with pytest.raises(InputError, match="not the file that the site received"):
        open_model(tmp_path / "out")


def test_the_researchers_file_completes_a_missed_delivery(tmp_path, get, command):
    keep(
        tmp_path, liver_plan(local=("head",)), {"local.safetensors": save({"head": np.full(2, 5, "f4")})}, "StorageFull"
    )
    assert "no weights: StorageFull" in command("models", "--from", tmp_path).out
    assert "no weights: StorageFull" in command("models", "list", "--from", tmp_path).out
    assert "--weights" in get(code=2).err
    sent = tmp_path / "sent"
    sent.write_bytes(WEIGHTS[:-1])
    assert hashlib.sha256(WEIGHTS).hexdigest() in get("--weights", sent, code=2).err
    sent.write_bytes(WEIGHTS)
    get("--weights", sent)
    assert load_file(open_model(tmp_path / "out").weights)["head"].tolist() == [5, 5]


@pytest.mark.parametrize(
    ("kept", "first_variance"),
    [(("bn1.running_var", "block.bn2.running_var"), 5), (("block.bn2.running_var",), 1)],
    ids=["this release", "0.11"],
)
def test_a_sites_copy_has_the_layers_of_fedbn_that_its_release_has_kept(tmp_path, get, kept, first_variance):
    shared = {name: np.ones(1, "f4") for name in ("bn1.running_var", "block.bn2.running_var")}
    local = {"local.safetensors": save({name: np.full(1, 5, "f4") for name in kept})}
    keep(tmp_path, liver_plan(local=("*.bn*",)), local, weights=save(shared, fedbn_header(["bn1.running_var"])))
    get()
    merged = load_file(tmp_path / "out/site-model.safetensors")
    assert merged == {"bn1.running_var": first_variance, "block.bn2.running_var": 5}


@pytest.mark.parametrize(("more", "code"), [({}, 1), ({"local.safetensors": WEIGHTS}, 2)])
def test_nothing_is_predicted_without_the_right_local_layers(tmp_path, get, more, code):
    keep(tmp_path, liver_plan(local=("head",)), more)
    assert "model.local" in get(code=code).err
    with pytest.raises(InputError):
        open_model(tmp_path / "out")


def test_a_trainers_table_holds_no_formula(tmp_path, get):
    keep(tmp_path, liver_plan(), {"cases.csv": b"case,gain\n=1+1,-0.5\n"})
    get()
    assert (tmp_path / "out/cases.csv").read_text("utf-8-sig") == "case,gain\n'=1+1,-0.5\n"


def test_a_resent_automatic_job_has_the_settings_of_its_plan(command, answer):
    plan = liver_plan()
    site = plan.sites[0]
    job = {
        "apiVersion": "fedward.io/v1alpha1",
        "kind": "FederatedJob",
        "metadata": {"name": "liver", "namespace": "research"},
        "spec": {"model": {"auto": {}}, "aggregation": {"secure": True}, "rounds": {"minSites": 3}},
    }
    job["spec"]["study"] = {"purpose": "Measure livers"}
    answer("federatedjobs.fedward.io", job)
    assert "has not completed" in command("models", "resend", "liver", "--site", site, code=2).err
    answer("federatedjobs.fedward.io", job | {"status": {"conditions": [{"type": "Completed", "status": "True"}]}})
    answer("configmap", {"data": {"plan.json": plan.canonical().decode()}})
    assert "took no part" in command("models", "resend", "liver", "--site", "stranger", code=2).err

    printed = yaml.safe_load(command("models", "resend", "liver", "--site", site).out)
    assert printed["spec"]["model"]["initial"] == {"job": "liver"}
    printed["metadata"]["uid"] = "uid-00002"
    again = resolve(FederatedJob.model_validate(printed), {site: {}}, None, plan.federation)
    assert (again.model, again.data, again.training) == (plan.model, plan.data, plan.training)
    assert (again.sites, again.rounds.count) == ((site,), 0)
    assert again.study.purpose == "Measure livers"
