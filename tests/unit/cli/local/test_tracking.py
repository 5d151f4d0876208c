"""Points and parameters of a run in MLflow, and errors of the tracker."""

import os
import re
import ssl
from pathlib import Path

import numpy as np
import pytest
from mlflow import MlflowClient
from mlflow.exceptions import MlflowException, RestException
from requests import ConnectionError as Unreachable
from requests import ReadTimeout
from requests.exceptions import SSLError
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
from tensorboard.util.tensor_util import make_ndarray
from tests.unit.cli import runs
from tests.unit.cli.report.pages import add_example
from tests.unit.cli.tracked import closed, evaluation, part, write_rounds

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.records import Mean, RoundRecord, Score
from fedward_cli.report import write_report
from fedward_cli.tracking.mlflow_run import explain, parameters
from fedward_cli.tracking.points import TensorBoard, points_of
from fedward_cli.tracking.track import track
from fedward_protocol.plan import Bundle, Model, Network


def values(points):
    found = {(point.key, point.step): point.value for point in points}
    assert len(found) == len(points), "two points of one name and step"
    return found


def test_a_round_has_points_for_each_site_and_the_federation():
    points = points_of([part(4, "south", 0.9), part(4, "north", 0.5)], closed(4), "dice")
    found = values(points)

    assert (found["north/dice", 3], found["north/train_loss", 4], found["north/train_seconds", 4]) == (0.5, 0.4, 5)
    assert found["dice", 3] == pytest.approx(0.7)
    assert found["dice_over_cases", 3] == pytest.approx((0.5 + 3 * 0.9) / 4)
    assert found["train_loss", 4] == pytest.approx((30 * 0.4 + 10 * 0.8) / 40)
    assert (found["bytes_up", 4], found["sites", 4], found["round_seconds", 4]) == (2000, 2, 5)
    assert {key for key, _ in found if "epsilon" in key} == {"north/epsilon", "north/spent_epsilon"}
    assert {(bool(point.site), point.at) for point in points} == {(True, 403), (False, 405)}


def test_the_last_evaluation_has_metrics_only():
    found = values(points_of([evaluation(3, "north", 0.8), evaluation(3, "south", 0.6)], None, "dice"))
    mean = pytest.approx(0.7)
    assert found == {("north/dice", 3): 0.8, ("south/dice", 3): 0.6, ("dice", 3): mean, ("dice_over_cases", 3): mean}


def test_a_metric_without_cases_is_left_out():
    metrics = {"dice": Mean(sum=0, count=0)}
    assert points_of([RoundRecord(round=1, site="north", metrics=metrics, evaluated_round=1)], None, "dice") == []


def test_parameters_are_the_plans_fields_with_valid_names_and_lengths(documents):
    network = Network(name="UNet", args={"strange: key!": "x" * 1000})
    plan = documents.plan().model_copy(update={"model": Model(network=network)})
    found = parameters(plan)
    assert (found["training.optimizer.lr"], found["rounds.count"], found["sites"]) == (
        "0.0001",
        "3",
        '["north", "south"]',
    )
    assert len(found["model.network.args.strange_ key_"]) == 500
    assert all(re.fullmatch(r"[A-Za-z0-9_. -]{1,250}", name) for name in found)

    bundle = Bundle(files={"configs/train.json": "secret", "scripts/a.py": "secret"})
    assert "secret" not in str(parameters(plan.model_copy(update={"model": Model(bundle=bundle)})))


def test_a_run_that_cannot_be_tracked_is_refused(tmp_path, documents, monkeypatch):
    def refusal(uri=None):
        with pytest.raises(InputError) as raised:
            track(tmp_path, uri, None, lambda line: None)
        return str(raised.value)

    assert "has no run/plan.json; it is not the --out folder of a run" in refusal()
    folder = Folder(tmp_path)
    folder.make()
    folder.plan.write_bytes(documents.plan().canonical())
    assert "name one: --uri https://" in refusal()
    message = refusal("https://me:opensesame@mlflow.example.org")
    assert message.startswith("--uri: contains a user name or a password")
    assert "opensesame" not in message
    assert "name the store's file" in refusal("sqlite://mlflow.db")
    assert "unable to open" in refusal(f"sqlite:///{tmp_path}/missing/mlflow.db")
    assert "not a database" in refusal(f"sqlite:///{folder.plan}")
    monkeypatch.setattr("fedward_cli.tracking.track.is_installed", lambda: False)
    assert "[tracking]'" in refusal("https://mlflow.example.org")


def test_a_local_store_gets_the_run_under_its_folders_name_and_without_internal_metrics(
    tmp_path, documents, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "nice", lambda _: 0)  # it would slow all later tests
    monkeypatch.setattr(os, "environ", dict(os.environ))
    folder = Folder(tmp_path / "runs/long")
    folder.make()
    folder.plan.write_bytes(documents.plan().model_copy(update={"model": Model(network=Network())}).canonical())
    folder.attempt.write_text("{}")
    folder.model.write_bytes(b"weights")
    names = ("dice", "too_large", "was_poor_and_doubted")
    scores = tuple(Score(split="test", metric=name, value=0.5, low=0.4, high=0.6) for name in names)
    runs.write(folder.out, runs.result(rounds=2, scores=scores, metrics={"dice": 0.8, "was_poor": 0.1}))
    write_rounds(folder.out, 1, 2, evaluated=True)
    picture = {"pixels_0": np.zeros((1, 8, 8)), "heat_0": np.ones((2, 2)), "caption_0": ""}
    add_example(folder.out, "north", **picture, explained_0="melanoma", note_0="The label is lymphoma.")
    assert "lymphoma" in write_report(folder.out).read_text("utf-8")

    assert track(folder.out, "sqlite:///mlflow.db", "study", lambda line: None)

    client = MlflowClient(f"sqlite:///{tmp_path}/mlflow.db")
    (run,) = client.search_runs([client.get_experiment_by_name("study").experiment_id])
    assert (run.info.run_name, run.info.status) == ("runs/long", "FINISHED")
    assert run.data.metrics.keys() >= {"north/dice", "delivered_dice", "test_dice_low", "test_too_large"}
    assert not [name for name in run.data.metrics if "was_" in name]
    assert "model.safetensors" in {each.path for each in client.list_artifacts(run.info.run_id)}
    uploaded = Path(client.download_artifacts(run.info.run_id, "report.html", str(tmp_path))).read_text("utf-8")
    assert not re.search("lymphoma|melanoma|case 1|<img", uploaded)
    assert 'id="methods"' in uploaded


@pytest.mark.parametrize(("chosen_by", "expected"), [("dice", (0.5 + 3 * 0.9) / 4), ("", 0.7)])
def test_the_first_charts_of_tensorboard_are_the_score_and_the_loss(chosen_by, expected, tmp_path):
    TensorBoard(tmp_path, chosen_by).write([part(1, "south", 0.9), part(1, "north", 0.5)], [closed(1)])
    events = EventAccumulator(str(tmp_path / "tensorboard")).Reload()
    score, loss, *others = sorted(events.Tags()["tensors"])
    assert (score, loss) == ("0_overview/dice", "0_overview/train_loss")
    assert {"dice", "aggregate_seconds"} <= set(others)
    assert make_ndarray(events.Tensors(score)[0].tensor_proto) == pytest.approx(expected)


def raised(cause):
    """Wrap a cause as MLflow's client does: not as a cause, but by raising while handling it."""
    try:
        try:
            raise cause
        except OSError as error:
            raise MlflowException(f"API request to https://… failed with exception {error}")  # noqa: B904
    except MlflowException as error:
        return error


@pytest.mark.parametrize(
    ("error", "sentence"),
    [
        (raised(Unreachable("refused")), "cannot be reached"),
        (raised(ReadTimeout("10 s")), "does not answer in time"),
        (raised(SSLError(ssl.SSLError(1, "unknown CA"))), "has an untrusted certificate (TLS failed): set MLFLOW_"),
        (MlflowException("API request failed with error code 401 != 200."), "rejects the credentials: set MLFLOW_"),
        (RestException({"error_code": "PERMISSION_DENIED", "message": "no"}), "rejects the credentials: set MLFLOW_"),
        (
            RestException({"error_code": "INVALID_PARAMETER_VALUE", "message": "no\nsuch thing" + "!" * 1000}),
            "rejects the request (INVALID_PARAMETER_VALUE: no such thing!",
        ),
    ],
)
def test_a_failed_request_is_explained_in_a_short_sentence(error, sentence):
    assert explain(error).startswith(sentence)
    assert len(explain(error)) < 250
