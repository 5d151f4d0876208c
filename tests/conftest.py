"""Settings for all tests, and what happens when one is skipped."""

import functools
import gc
import multiprocessing
import os
import re
import runpy
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

import pytest
import typer.main

from fedward_protocol.datasets.inspection import RECORD_VARIABLE

pytest_plugins = ["tests.brief", "tests.properties", "tests.timing", "tests.stages"]
# A failed assertion in a factory then shows its values, as one in a test does.
pytest.register_assert_rewrite("tests.cluster", "tests.e2e", "tests.process", "tests.stored", "tests.unit")

STARTUP = Path(__file__).with_name("startup")
if str(STARTUP) not in os.environ.get("PYTHONPATH", ""):  # a worker has inherited it
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (os.environ.get("PYTHONPATH"), str(STARTUP))))
    runpy.run_path(str(STARTUP / "sitecustomize.py"))
# Kubernetes, helm and Go's other programs then take more memory, and less CPU time.
os.environ.setdefault("GOGC", "400")
# gRPC logs each connection that a test closes, past the capture of pytest.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
# A card changes plans, precision and the last bits of results.
if os.environ.get("FEDWARD_TEST_GPU") != "1":
    os.environ["CUDA_VISIBLE_DEVICES"] = "-1"
# Tests run training programs in their own process, so they start loaders as `python -m fedward` does.
if sys.version_info >= (3, 14) and sys.platform == "linux":
    multiprocessing.set_start_method("fork", force=True)

OPTIONAL = re.compile("FEDWARD_TEST_(DATA|K3S|KUEUE)|GPU|IPv6|Node.js|Python 3.13 or older|^needs Linux$")
"""Reasons to skip a test that no target of the Makefile can remove."""
WORKER_BYTES = 3 * 2**30
"""The memory for a worker, its fork servers and the processes of one run."""
MOST_WORKERS = 8
"""Each worker collects all tests and starts its own servers, so more of them gain little."""


@pytest.fixture(scope="session")
def share():
    """Return the function that starts a fork server for the rest of this worker's tests."""
    from hack.forks import shared_servers  # slow to import

    with shared_servers() as share:
        yield share


@pytest.fixture(scope="session", autouse=True)
def parameters_read_once():
    """Typer evaluates the annotations of all commands at each call, which takes longer than most commands."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(typer.main, "get_params_from_function", functools.cache(typer.main.get_params_from_function))
        yield


@pytest.fixture(scope="session", autouse=True)
def short_sockets():
    """Tests start loaders in their own process, so they prepare it as `python -m fedward` does."""
    from fedward.sockets import shorten_multiprocessing_sockets

    shorten_multiprocessing_sockets()


def pytest_configure(config):
    """Keep the records of checked cases out of the user's cache, also in fixtures and child processes."""
    records = tempfile.TemporaryDirectory(prefix="fedward-records-", ignore_cleanup_errors=True)
    config.add_cleanup(records.cleanup)
    os.environ[RECORD_VARIABLE] = records.name


@pytest.fixture(scope="module", autouse=True)
def records_of_one_module():
    """Each check looks through all records for abandoned ones, so they must not pile up."""
    records = Path(os.environ[RECORD_VARIABLE])
    yield
    for record in records.iterdir():
        shutil.rmtree(record, ignore_errors=True)


def pytest_addoption(parser):
    parser.addoption("--skipped", type=Path, metavar="FILE", help="write how many tests were skipped, and why")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers():
    """Give `-n auto` a worker for each core, as far as the memory allows."""
    from fedward_imaging.cpu import cores
    from fedward_imaging.memory import available_memory

    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("OMP_NUM_THREADS", raising=False)  # the Makefile sets it for the threads of each worker
        return max(1, min(cores(), available_memory() // WORKER_BYTES, MOST_WORKERS))


def pytest_collection_modifyitems(config, items):
    # The upgrade test needs clusters on which no other test has installed anything.
    if config.option.markexpr != "upgrade":
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("upgrade")])
        items[:] = [item for item in items if not item.get_closest_marker("upgrade")]


def pytest_itemcollected(item):
    if sys.platform != "linux" and item.get_closest_marker("linux"):
        item.add_marker(pytest.mark.skip(reason="needs Linux"))


def pytest_collection_finish():
    gc.freeze()  # what was imported stays, and each collection in a test would scan it for a second


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish():
    """Collect the garbage before a worker reports that it has finished.

    Five seconds after the last report, execnet interrupts a worker that still runs. In that time pytest collects
    twice, which takes longer on a busy machine, unless the remaining objects are frozen.
    """
    gc.collect()
    gc.freeze()


def reason_of(report):
    return report.longrepr[2].removeprefix("Skipped: ")


def fail_if_strict(report):
    is_skipped = report.skipped and not hasattr(report, "wasxfail")
    if is_skipped and os.environ.get("FEDWARD_TEST_STRICT") and not OPTIONAL.search(reason_of(report)):
        report.longrepr = f"a prerequisite is missing, and FEDWARD_TEST_STRICT is set: {reason_of(report)}"
        report.outcome = "failed"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return fail_if_strict((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return fail_if_strict((yield))


def pytest_terminal_summary(terminalreporter, config):
    path = config.getoption("skipped")
    if path and not hasattr(config, "workerinput"):
        reasons = Counter(map(reason_of, terminalreporter.stats.get("skipped", ())))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("".join(f"{count:5} {reason}\n" for reason, count in reasons.most_common()))
