"""Points and parameters of a run in MLflow, and errors of the tracker."""

import re
import ssl

import pytest
from mlflow.exceptions import MlflowException, RestException
from requests import ConnectionError as Unreachable
from requests import ReadTimeout
from requests.exceptions import SSLError
from tests.unit.cli.tracked import closed, evaluation, part

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.records import Mean, RoundRecord
from fedward_cli.tracking.mlflow_run import explain, parameters
from fedward_cli.tracking.points import points_of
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
    monkeypatch.setattr("fedward_cli.tracking.track.is_installed", lambda: False)
    assert "[tracking]'" in refusal("https://mlflow.example.org")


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
