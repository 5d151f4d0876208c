"""A plugin for pytest that prints one line of progress, instead of a dot for each of thousands of tests."""

import pytest


def pytest_addoption(parser):
    parser.addoption("--brief", action="store_true", help="print only progress, failures and totals; use it with -q")


def pytest_configure(config):
    if config.getoption("brief") and not hasattr(config, "workerinput"):
        config.option.disable_warnings = True  # the last line still counts them
        config.pluginmanager.register(Progress())


class Progress:
    """Prints each tenth of the tests that has finished, and the name of a test as soon as it fails."""

    def pytest_sessionstart(self, session):
        self._session = session
        self._terminal = session.config.get_terminal_writer()
        self._finished = 0
        self._tenths = 0

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self):
        category, _letter, word = yield
        return category, "", word

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._terminal.write(f"\nFailed: {report.nodeid}\n", flush=True)

    def pytest_runtest_logfinish(self):
        self._finished += 1
        tenths = 10 * self._finished // self._session.testscollected
        if self._tenths < tenths < 10:  # pytest prints the last one
            self._terminal.write(f"{10 * tenths}% ", flush=True)
        self._tenths = tenths
