"""Commands and options of the first release, compared with its own output."""

import json
import subprocess
from urllib.request import ProxyHandler, build_opener

import pytest
from prometheus_client import CollectorRegistry, Gauge
from tests import releases
from tests.unit.cli import runs

from fedward_cli.deprecated.arguments import normalised
from fedward_cli.deprecated.metrics_page import MetricsPage
from fedward_node.gateway.audit_log.audit import AuditLog
from fedward_protocol import probes


@pytest.fixture
def out(tmp_path):
    runs.write(tmp_path, runs.result(), runs.records())
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/aggregator.log").write_text("2020-01-01T00:00:02 second\n")
    (tmp_path / "logs/trainer-north.log").write_text("2020-01-01T00:00:01 first\n  more\n2020-01-01T00:00:03 third\n")
    with AuditLog(tmp_path / "audit/north") as log:
        log.append("released", {})
    return tmp_path


@pytest.mark.parametrize("words", ["watch", "logs", "report", "audit verify"])
def test_documents_are_those_of_the_first_release(words, out, command):
    arguments = [*words.split(), out, "-o", "json"]
    before = subprocess.check_output([*releases.FEDWARD, *arguments], env=releases.environment("91788e6"), text=True)
    now = command(*arguments).out
    assert now == before or json.loads(now) == json.loads(before)


def test_a_run_is_described_and_its_logs_are_filtered(out, command):
    assert "Completed, round 6 of 6" in command("describe", out).out
    assert "second" not in command("logs", out, "--site=north", "--follow").out
    assert command("logs", out, "--since=1h").out == ""


def test_a_plan_is_printed_as_json(documents, command):
    document = json.loads(command("plan", documents.path, "-o", "json").out)
    assert [site["budget"] for site in document["sites"]] == [None, "ε 8, δ 1e-06"]


@pytest.mark.parametrize(
    ("typed", "offered"), [("pha", "phantom"), ("audit v", "verify"), ("run --ba", "--baselines"), ("run -o j", "json")]
)
def test_words_are_completed(typed, offered, command):
    assert command("__complete", *typed.split()).out == f"{offered}\n"


@pytest.mark.parametrize(
    ("typed", "read"),
    [
        ("watch job --context hub", "--context=hub watch job"),
        ("run --metrics job.yaml", "run --metrics=127.0.0.1:9464 job.yaml"),
        ("run --metrics [::1]:80", "run --metrics [::1]:80"),
        ("run train.py -- --context 5 --metrics", "run train.py -- --context 5 --metrics"),
    ],
)
def test_options_may_stand_where_they_used_to(typed, read):
    assert normalised(typed.split()) == read.split()


def test_one_page_has_the_metrics_of_all_processes():
    def serve(site):
        registry = CollectorRegistry()
        Gauge("updates", "Updates", ["site"], registry=registry).labels(site).set(1)
        return probes.serve("127.0.0.1:0", registry, lambda: None)

    page = MetricsPage()
    with serve("north") as north, serve("south") as south, page.served("127.0.0.1:0") as url:
        page.follow(f"127.0.0.1:{port}" for port in (north, south))
        lines = build_opener(ProxyHandler({})).open(url).read().decode().splitlines()
    assert lines[1:] == ["# TYPE updates gauge", 'updates{site="north"} 1.0', 'updates{site="south"} 1.0']
