"""The charts' alerts reach the manual's receiver, by their namespace."""

import re
import subprocess
from contextlib import ExitStack
from dataclasses import replace

import pytest
import yaml
from hack.federation import helm
from hack.kube.waiting import wait_until
from prometheus_client import generate_latest
from tests import tutorials
from tests.monitoring.alert_rules import FOLDER
from tests.monitoring.alertmanager import ALERTMANAGER, alertmanager, mail_sink
from tests.monitoring.exporters import Hospital, Hub
from tests.monitoring.prometheus import PROMETHEUS, Prometheus, metrics_page, needs_prometheus
from tests.unit.operator.site.observed_jobs import JOB, SEEN, status_of

from fedward_operator.site.admission import Pending

pytestmark = [pytest.mark.process, needs_prometheus, pytest.mark.skipif(helm.helm() is None, reason=helm.MISSING)]

PAGE = "how-to/monitoring.md"
PATIENT = "Jane_Doe"
UNAPPROVED = replace(SEEN, verdict=Pending("ApprovalPending", "a person has to approve the job"))
FAILED = replace(SEEN, trainer=replace(JOB, failed=("BackoffLimitExceeded", f"cannot read {PATIENT}.nii.gz")))


def write_rules(folder, part):
    """Write the rules that a chart has with the manual's values, and return the file's path."""
    (values,) = map(yaml.safe_load, tutorials.yaml_blocks(PAGE, "Turn monitoring on"))
    (rules,) = helm.of_kind(helm.render(part, values=values), "PrometheusRule").values()
    (folder / "rules.yaml").write_text(yaml.safe_dump(rules["spec"]))
    return str(folder / "rules.yaml")


@pytest.mark.skipif(ALERTMANAGER is None, reason="no Alertmanager: scripts/prepare_monitoring.sh")
def test_a_hospital_gets_mail_with_the_command_to_run_and_without_patients_or_other_sites(tmp_path):
    (receiver,) = map(yaml.safe_load, tutorials.yaml_blocks(PAGE, "Get alerts by e-mail"))
    hospital = Hospital(tmp_path, Hub())
    assert PATIENT in status_of(FAILED)["message"]
    with ExitStack() as stack:
        targets = []
        for namespace, seen in (("another-hospital", UNAPPROVED), ("fedward", UNAPPROVED), ("fedward", FAILED)):
            hospital.set_status(**status_of(seen))
            address = stack.enter_context(metrics_page(generate_latest(hospital.operator.registry).decode()))
            targets.append({"targets": [address], "labels": {"namespace": namespace}})
        smarthost, mails = stack.enter_context(mail_sink())
        manager = stack.enter_context(alertmanager(tmp_path, receiver, smarthost))
        configuration = {
            "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
            "rule_files": [write_rules(tmp_path, "site")],
            "scrape_configs": [{"job_name": "fedward", "static_configs": targets}],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [manager]}]}]},
        }
        (tmp_path / "prometheus.yaml").write_text(yaml.safe_dump(configuration))
        stack.enter_context(Prometheus(PROMETHEUS, tmp_path / "prometheus.yaml", "--rules.alert.resend-delay=1s"))

        wait_until("two mails have arrived", lambda: len(mails) >= 2)

    texts = {re.search(r"Fedward\w+", mail["Subject"])[0]: mail.get_body().get_content() for mail in mails}
    assert {mail["To"] for mail in mails} == {"imaging-it@hospital.example"}
    assert "fedward review research/brain -n fedward" in texts["FedwardApprovalPending"]
    assert "kubectl describe sjob brain -n fedward" in texts["FedwardTrainerFailed"]
    assert not re.search(f"{PATIENT}|another-hospital", "".join(texts.values()))


@pytest.mark.parametrize(
    ("part", "labels", "misrouted"),
    [
        ("site", 'namespace="own"', 'ALERTS{namespace!="own"} unless ALERTS{site="",alertname=~".+Missing"}'),
        ("site", 'job="plain"', f'ALERTS{{namespace!="{helm.NAMESPACE}"}}'),
        (
            "hub",
            'job_namespace="research"',
            f'ALERTS unless ALERTS{{namespace="research",job_namespace="research"}} '
            f'unless ALERTS{{namespace="{helm.NAMESPACE}",job_namespace=""}}',
        ),
    ],
    ids=["a site's own", "the release's", "the job's"],
)
def test_every_alert_has_a_namespace(tmp_path, part, labels, misrouted):
    """Raise the alerts of the rules' own tests, from series with further labels."""
    document = yaml.safe_load((FOLDER / f"{part}_rules.yaml").read_text())
    document["rule_files"] = [write_rules(tmp_path, part)]
    for test in document["tests"]:
        for series in test.get("input_series", ()):
            name, _, own = series["series"].removesuffix("}").partition("{")
            series["series"] = f"{name}{{{labels},{own}}}"
        test.pop("alert_rule_test", None)
        test["promql_expr_test"] = [{"expr": misrouted, "eval_time": "20m"}]  # alerts that are still pending count too
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(document))

    done = subprocess.run(["promtool", "test", "rules", tmp_path / "test.yaml"], capture_output=True, text=True)

    assert done.returncode == 0, done.stdout + done.stderr
