"""Open a page in headless Chromium, through its DevTools protocol, and list what is wrong with it."""

import itertools
import json
import os
import shutil
import subprocess
from contextlib import closing, contextmanager

import websocket

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
LAPTOP = (1280, 800)
PHONE = (360, 740)

_FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND",
    "--remote-debugging-port=0",
)
_UNFOLD = "document.querySelectorAll('details').forEach(each => each.open = true)"
_CHECKS = {
    "overflow": "document.documentElement.scrollWidth - document.documentElement.clientWidth",
    "broken pictures": "[...document.images].filter(each => !each.naturalWidth).length",
    "broken links": "[...document.links].filter(each => each.hash && !document.querySelector(each.hash)).join()",
}


class Tab:
    def __init__(self, socket):
        self._socket = socket
        self._numbers = itertools.count(1)
        self._events = []
        self._session = {}
        target = self.call("Target.createTarget", url="about:blank")
        self._session = self.call("Target.attachToTarget", flatten=True, **target)
        for domain in ("Page", "Network", "Log", "Runtime"):
            self.call(f"{domain}.enable")

    def call(self, method, **parameters):
        number = next(self._numbers)
        self._socket.send(json.dumps({"id": number, "method": method, "params": parameters} | self._session))
        while (message := json.loads(self._socket.recv())).get("id") != number:
            self._events.append(message)
        assert "error" not in message, message
        return message["result"]

    def evaluate(self, expression):
        answer = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def open(self, page, size):
        width, height = size
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self._events.clear()
        assert "errorText" not in self.call("Page.navigate", url=page.as_uri())
        self.evaluate("new Promise(done => document.readyState == 'complete' ? done() : onload = () => done())")
        assert self.evaluate("location.href") == page.as_uri()

    def faults(self, page, size):
        """Return the faults by their kind, of the page as it opens and with everything unfolded."""
        self.open(page, size)
        found = {kind: self.evaluate(check) for kind, check in _CHECKS.items()}
        self.evaluate(_UNFOLD)
        found = {kind: found[kind] or self.evaluate(check) for kind, check in _CHECKS.items()}
        addresses = [each["request"]["url"] for each in self._received("Network.requestWillBeSent")]
        found["requests"] = [each for each in addresses if each != page.as_uri() and not each.startswith("data:")]
        logged = [each for each in self._received("Log.entryAdded") if each["entry"]["level"] in ("error", "warning")]
        found["errors"] = logged + self._received("Runtime.exceptionThrown")
        return {kind: value for kind, value in found.items() if value}

    def _received(self, method):
        return [event["params"] for event in self._events if event["method"] == method]


@contextmanager
def open_tab(profile):
    """Start Chromium with an empty folder for its profile."""
    as_root = ["--no-sandbox"] if os.geteuid() == 0 else []  # Chromium has no sandbox for root
    command = [CHROMIUM, *_FLAGS, *as_root, f"--user-data-dir={profile}", "about:blank"]
    # Chromium puts a socket into TMPDIR, and does not start if its path is too long.
    environment = {name: value for name, value in os.environ.items() if name != "TMPDIR"}
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            address = next((line.split()[-1] for line in process.stderr if line.startswith("DevTools listening")), "")
            assert address, "Chromium did not start"
            process.stderr.close()  # a full pipe would block it
            options = {"suppress_origin": True, "skip_utf8_validation": True, "http_no_proxy": ["*"]}
            with closing(websocket.create_connection(address, **options)) as socket:
                yield Tab(socket)
        finally:
            process.terminate()
