"""The way of statistics and warnings from an inspection to the heartbeat."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from hack.kube.waiting import wait_until
from tests.unit.imaging.survey.sites import liver, site
from tests.unit.node.trainer.brats_folders import brats
from tests.unit.operator.made_up_statistics import statistics
from tests.unit.operator.site.conftest import NOW, SETTINGS, Api, resource
from tests.unit.operator.site.policies import COUNTS, sharing

from fedward_node.trainer.inspection import write_report
from fedward_operator.api.policy_status import InspectedDataset, SharedDataset
from fedward_operator.site import resources
from fedward_operator.site.inspection import basis_of
from fedward_operator.site.policy_reconciler import PolicyReconciler
from fedward_operator.site.sharing import shared_of
from fedward_operator.site.views import view_inspection_pod, view_policy
from fedward_protocol.datasets.inspection import Report

RESULT = InspectedDataset(
    name="brats",
    basis=basis_of(sharing().datasets[0], "", 5),
    cases=120,
    problems={"LabelMissing": 2, "CaseUnreadable": 3},
    warnings={"LabelMapEmpty": 5, "ValuesFilled": 4},
    shared=SharedDataset(name="brats", statistics=statistics()),
)


@pytest.mark.parametrize(
    ("labels", "digits", "fits"), [(2, 8, True), (117, 59, True), (512, 20, True), (512, 59, False)]
)
def test_a_report_fits_the_termination_messages_of_a_pod(labels, digits, fits):
    found = statistics(labels, digits)
    parts = Report(COUNTS, {"LabelMapEmpty": 7}, found).parts()
    assert len(parts) <= 3
    assert max(len(part.encode()) for part in parts) <= 4096
    assert Report.read("".join(parts)) == Report(COUNTS, {"LabelMapEmpty": 7}, found if fits else None)


def test_a_report_that_is_cut_or_of_an_earlier_image_keeps_its_counts():
    assert Report.read(Report(COUNTS, {}, statistics(512)).parts()[0]) == Report(COUNTS)
    assert Report.read('{"cases":120,"labelled":118,"complete":115,"problems":{}}') == Report(COUNTS)


def test_a_warning_that_only_a_few_cases_lack_is_not_shared():
    cases = RESULT.shared.statistics.cases
    result = RESULT.model_copy(update={"warnings": {"LabelMapEmpty": cases - 1, "QformUsed": cases}})
    assert shared_of(sharing().datasets[0], result, 5).warnings == {"QformUsed": cases}


def containers(spec):
    job = resources.inspection_job(view_policy(resource("policy", spec)), spec, spec.datasets[0], "0" * 32, SETTINGS)
    pod = job["spec"]["template"]["spec"]
    assert not pod["initContainers"], "the pod would not be ready meanwhile, so Kueue would evict it"
    return pod["containers"]


@pytest.mark.parametrize(
    ("share", "min_cases", "cases"), [("counts", 0, None), ("statistics", 5, 5), ("statistics", 6, None)]
)
def test_an_inspection_reports_statistics_only_on_request(tmp_path, monkeypatch, share, min_cases, cases):
    for variable in containers(sharing(share, min_cases))[0]["env"]:
        monkeypatch.setenv(variable["name"], variable["value"].replace("/report", str(tmp_path)))
    write_report(brats(tmp_path / "data", 5), "auto", tmp_path / "message")
    report = Report.read((tmp_path / "message").read_text())
    assert report.inspection.complete == 5
    assert (report.statistics and report.statistics.cases) == cases
    assert (report.size and report.size.cases) == (5 if share == "counts" else None)


def test_a_warning_about_many_cases_of_one_patient_is_not_shared(tmp_path, monkeypatch):
    data = site(tmp_path / "data", ["a", "b", "c", "d"], patientPattern="^(.)")
    site(data, ["e1", "e2", "e3", "e4"], 0 * liver())
    monkeypatch.setenv("FEDWARD_INSPECTION_MIN_CASES", "3")
    monkeypatch.setenv("FEDWARD_INSPECTION_PARTS", str(tmp_path))
    write_report(data, "auto", tmp_path / "message")
    report = Report.read((tmp_path / "message").read_text())
    assert (report.patients, report.warnings["LabelMapEmpty"]) == (5, 4)
    result = RESULT.model_copy(update={"warnings": report.warnings, "small_groups": report.small_groups})
    assert "LabelMapEmpty" not in shared_of(sharing().datasets[0], result, 3).warnings


def test_a_report_without_statistics_has_only_the_counts(tmp_path):
    write_report(brats(tmp_path / "data", 2), "auto", tmp_path / "message")
    assert (tmp_path / "message").read_text() == '{"cases":2,"labelled":2,"complete":2,"problems":{}}'


def start(container, folder):
    """Run a container's command on this machine, with `folder` as its volume and a stand-in for the image's trainer."""
    words = [*container["command"], *container["args"]]
    words = words[words.index("python3") + 1 :]
    for path, local in (("/report", folder), ("/dev/termination-log", folder / container["name"])):
        words = [word.replace(path, str(local)) for word in words]
    (folder / container["name"]).touch()
    return subprocess.Popen([sys.executable, *words], cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def is_blocked_by_a_lock(process):
    return any("->" in line and f" {process.pid} " in line for line in Path("/proc/locks").read_text().splitlines())


@pytest.mark.linux
@pytest.mark.parametrize(("is_killed", "expected"), [(False, "inspect --data /data --format auto"), (True, "")])
def test_further_containers_wait_for_the_inspection_and_pass_on_its_parts(tmp_path, is_killed, expected):
    (tmp_path / "fedward_node").mkdir()
    (tmp_path / "fedward_node/__init__.py").touch()
    trainer = "import sys; sys.stdin.read(); open('1', 'w').write(' '.join(sys.argv[1:]))"
    (tmp_path / "fedward_node/trainer.py").write_text(trainer)
    first, second, third = containers(sharing())

    with start(second, tmp_path) as early, start(first, tmp_path) as inspection, start(third, tmp_path) as late:
        wait_until("both wait", lambda: is_blocked_by_a_lock(early) and is_blocked_by_a_lock(late))
        if is_killed:
            inspection.kill()
        inspection.stdin.close()

    assert (early.returncode, late.returncode) == (0, 0)
    assert [(tmp_path / name).read_text() for name in ("report-1", "report-2")] == [expected, ""]


def test_further_containers_do_not_reserve_the_resources_of_the_inspection_again():
    default = {"resources": {"requests": {"cpu": "4"}}}
    spec, settings = sharing(), replace(SETTINGS, pod_template={"spec": {"containers": [default]}})
    job = resources.inspection_job(view_policy(resource("policy", spec)), spec, spec.datasets[0], "0" * 32, settings)
    cores = [each["resources"]["requests"]["cpu"] for each in job["spec"]["template"]["spec"]["containers"]]
    assert cores == ["4", "50m", "50m"]


def test_a_pod_between_its_containers_has_started_but_has_no_report_yet():
    ended = {"state": {"terminated": {"exitCode": 0, "message": COUNTS.write()}}}
    status = {"phase": "Running", "containerStatuses": [ended, {"state": {"running": {}}}]}
    pod = view_inspection_pod({"metadata": {"name": "p"}, "status": status})
    assert (pod.phase, pod.report) == ("Running", "")


@pytest.mark.parametrize(
    ("share", "min_cases", "fields"),
    [
        ("name", 5, {}),
        ("counts", 5, {"cases": 120}),
        ("statistics", 5, {"cases": 115, "warnings": {"LabelMapEmpty": 5}, "statistics": statistics()}),
        ("statistics", 101, {"cases": 120}),
        ("statistics", 121, {}),
    ],
)
def test_only_what_the_policy_allows_is_shared(share, min_cases, fields):
    assert shared_of(sharing(share).datasets[0], RESULT, min_cases) == SharedDataset(name="brats", **fields)


@pytest.mark.parametrize(("patients", "cases"), [(4, None), (5, 120)])
def test_the_number_of_cases_is_shared_only_of_enough_patients(patients, cases):
    result = RESULT.model_copy(update={"patients": patients})
    assert shared_of(sharing("counts").datasets[0], result, 5).cases == cases


@pytest.mark.parametrize(
    ("spec", "is_shared"), [(sharing(), True), (sharing(min_cases=50), False), (sharing("counts"), False)]
)
def test_a_stricter_policy_withdraws_statistics_before_its_status_is_written(caches, spec, is_shared):
    caches.policies.put(resource("policy", spec) | {"status": {"datasets": [RESULT.model_dump(mode="json")]}})
    shared = PolicyReconciler(Api(), caches, SETTINGS, None, lambda: NOW, None).shared(spec)
    assert (shared["brats"].statistics is not None) == is_shared
