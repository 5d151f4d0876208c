"""Import from a real Orthanc, behind a proxy that adds TLS, a token and faults, as in a hospital."""

import http.client
import json
import os
import re
import shutil
import socket
import ssl
import stat
import subprocess
import threading
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
from hack.dicom_files import item, save, write_seg
from pydicom import uid
from tests.stored import frozen
from tests.unit.cli.importing.exports import INSIDE, LIVER, RULES, assert_labels, contents, write_study

from fedward_cli.data.pacs_files import read_studies
from fedward_cli.errors import InputError

ORTHANC = shutil.which("Orthanc") or "/usr/sbin/Orthanc"
PLUGIN = Path("/usr/share/orthanc/plugins/libOrthancDicomWeb.so")
EXPECTED = {1: {"liver": LIVER}, 2: {"liver": INSIDE}}
REPORTS = "1.2.3.4.99."
BROKEN = "1.2.3.4.66."


def send(port, method, path, body=None, accept="*/*"):
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request(method, path, body, {"Accept": accept})
        response = connection.getresponse()
        return response.status, response.getheader("Content-Type"), response.read()


@pytest.fixture(scope="module")
def orthanc(tmp_path_factory):
    if not PLUGIN.exists():
        pytest.skip("no Orthanc with DICOMweb: run make nodes")
    folder = tmp_path_factory.mktemp("orthanc")
    first = write_study(folder / "files", 1, {"Liver": LIVER})
    second = write_study(folder / "files", 2, {"Liver": INSIDE}, write_seg)
    write_study(folder / "files", 3, {"Liver": LIVER})
    for number, modality in enumerate(["DOC", "OT"]):
        report = item(PatientID=first[0].PatientID, StudyInstanceUID=first[0].StudyInstanceUID, Modality=modality)
        report.SOPClassUID = uid.EncapsulatedPDFStorage
        report.SeriesInstanceUID = f"{REPORTS}{number}"
        report.SOPInstanceUID = f"{REPORTS}{number}.1"
        save(report, folder / "files" / modality)
    (folder / "studies").write_text(f"{first[0].StudyInstanceUID}\n{second[0].StudyInstanceUID}\n")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    settings = {"HttpPort": port, "RemoteAccessAllowed": False, "DicomServerEnabled": False, "Plugins": [str(PLUGIN)]}
    (folder / "orthanc.json").write_text(json.dumps(settings))
    certificate = (
        "req -x509 -newkey ed25519 -nodes -keyout key -out ca -subj /CN=pacs -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(["openssl", *certificate.split()], cwd=folder, check=True, capture_output=True)
    with subprocess.Popen([ORTHANC, "orthanc.json"], cwd=folder, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert any("Orthanc has started" in line for line in process.stderr)
            for content in contents(folder / "files").values():
                assert send(port, "POST", "/instances", content)[0] == 200
            yield SimpleNamespace(port=port, folder=folder, last_slice=second[-1].SOPInstanceUID)
        finally:
            process.kill()


class Proxy(BaseHTTPRequestHandler):
    def do_GET(self):
        server = self.server
        server.paths.append(self.path)
        path = re.sub(r"limit=\d+", "limit=4", self.path)
        refusal = server.tokens.get(self.headers["Authorization"], 401)
        fault = refusal or server.fault(path)
        if int(re.search(r"limit=(\d+)|$", self.path)[1] or 0) > 200:  # as Azure does
            fault = 400
        if re.search(r"/studies/[\d.]+/instances", path):  # optional, and absent at AWS
            fault = 404
        if fault == "hang up":
            return
        if fault == "no paging":
            path = re.sub(r"offset=\d+", "offset=0", path)
        status, kind, body = send(server.orthanc, "GET", path, accept=self.headers["Accept"])
        self.send_response(fault if isinstance(fault, int) else status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", len(body))
        self.send_header("Retry-After", server.retry_after(path))
        self.end_headers()
        self.wfile.write(body[:-150] if fault == "cut" else body)

    def log_message(self, *_):
        pass


@pytest.fixture(autouse=True)
def no_proxy(monkeypatch):
    monkeypatch.setenv("no_proxy", "*")


@pytest.fixture
def pacs(orthanc, run, tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(orthanc.folder / "ca", orthanc.folder / "key")
    (tmp_path / "token").write_text("secret\n")

    def pull(code=0, is_trusted=True, path="/dicom-web", broken=0, retries=None):
        listed = "".join(f"{BROKEN}{number}\n" for number in range(broken)) + (orthanc.folder / "studies").read_text()
        (tmp_path / "listed").write_text(listed)
        options = [] if retries is None else [f"--retries={retries}"]
        options += ["--studies", tmp_path / "listed", "--token-file", tmp_path / "token"]
        options += ["--ca-file", orthanc.folder / "ca"] if is_trusted else []
        return run(*options, source=f"https://127.0.0.1:{server.server_port}{path}", code=code)

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        vars(server).update(orthanc=orthanc.port, paths=[], fault=lambda _: None, pull=pull)
        server.tokens = {"Bearer secret": None, "Bearer visitor": 403}
        server.retry_after = lambda _: 0
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def test_the_listed_studies_are_imported_and_an_unknown_one_is_reported(orthanc, run, out, tmp_path):
    (tmp_path / "studies").write_text((orthanc.folder / "studies").read_text() + "1.2.3.4")
    text = run("--studies", tmp_path / "studies", source=f"http://127.0.0.1:{orthanc.port}/dicom-web/", code=1)
    assert "no such study" in text
    assert out.stat().st_mode & 0o777 == 0o700
    assert f"chgrp 65532 {out} " in text
    run("--studies", orthanc.folder / "studies", source=f"http://127.0.0.1:{orthanc.port}/dicom-web/")
    assert_labels(out, EXPECTED)


def test_the_printed_command_is_all_that_a_trainers_group_needs(pacs, out):
    before = os.umask(0o022)
    try:
        text = pacs.pull()
    finally:
        os.umask(before)

    assert f"chmod g+rx {out}" in text
    assert [path for path in out.rglob("*") if not path.stat().st_mode & stat.S_IRGRP] == []


def test_short_pages_and_passing_faults_lose_nothing(pacs, orthanc, out):
    faults = iter(["cut", 503, 429])
    pacs.fault = lambda path: next(faults, None) if orthanc.last_slice in path else None
    pacs.pull()
    assert_labels(out, EXPECTED)


def test_an_incomplete_study_waits_for_the_next_run(pacs, orthanc, out):
    pacs.fault = lambda path: 500 if orthanc.last_slice in path else None
    assert "HTTP 500" in pacs.pull(code=1)
    assert len(list(out.glob("images*/*"))) == 1
    pacs.fault = lambda _: None
    pacs.pull()
    assert_labels(out, EXPECTED)
    others = [path for path in pacs.paths if "/instances/" in path and orthanc.last_slice not in path]
    assert len(others) == len(set(others)) == 11


def test_reports_are_not_downloaded(pacs, out):
    pacs.fault = lambda path: 403 if f"/instances/{REPORTS}" in path or f"{REPORTS}0" in path else None
    assert "not downloaded" in pacs.pull()
    assert_labels(out, EXPECTED)
    assert not any(f"/instances/{REPORTS}" in path for path in pacs.paths)


def test_an_outage_ends_the_run_early(pacs):
    pacs.fault = lambda _: 503
    assert "HTTP 503" in pacs.pull(code=2, broken=100, retries=1)
    assert len(pacs.paths) <= 10


@pytest.mark.parametrize("fault", [503, "hang up"])
def test_studies_that_always_fail_neither_block_nor_delay_the_others(pacs, out, fault):
    pacs.fault = lambda path: fault if BROKEN in path else None
    pacs.retry_after = lambda path: "Fri, 01 Jan 2100 00:00:00 GMT" if f"{BROKEN}4" in path else 0
    pacs.pull(code=1, broken=5, retries=1 if fault == 503 else 0)
    assert_labels(out, EXPECTED)
    assert sum(f"{BROKEN}4" in path for path in pacs.paths) == 1


def test_a_request_is_repeated_with_a_token_that_was_just_renewed(pacs, out, tmp_path):
    def renew(_):
        (tmp_path / "token").write_text("renewed")
        pacs.tokens = {"Bearer renewed": None}
        pacs.fault = lambda _: None
        return 401

    pacs.fault = renew
    pacs.pull(retries=0)
    assert_labels(out, EXPECTED)


@pytest.mark.parametrize("status", [400, 406])
def test_a_refusal_that_would_repeat_does_not_advise_another_run(pacs, status):
    pacs.fault = lambda _: status
    text = pacs.pull(code=2)
    assert "export the studies as files" in text
    assert "run again" not in text


def test_a_server_that_cuts_lists_short_gives_no_partial_study(pacs, out):
    pacs.fault = lambda _: "no paging"
    assert "does not list a study in full" in pacs.pull(code=2)
    pacs.fault = lambda _: None
    pacs.pull()
    assert_labels(out, EXPECTED)


def test_an_unknown_authority_gets_no_token_and_a_wrong_token_no_retry(pacs, out, tmp_path):
    assert "--ca-file" in pacs.pull(code=2, is_trusted=False)
    assert pacs.paths == []
    (tmp_path / "token").write_text("expired")
    assert re.search(r"--token-file.*\.netrc", pacs.pull(code=2))
    assert len(pacs.paths) == 1
    (tmp_path / "token").write_text("visitor")
    assert "HTTP 403; check --token-file and its rights" in pacs.pull(code=2)
    (tmp_path / "token").write_text("secret")
    pacs.pull()
    assert_labels(out, EXPECTED)


def test_a_pacs_imports_once_its_address_and_its_formats_are_corrected(pacs, out):
    assert "HTTP 404; check the address, which often ends in /dicom-web" in pacs.pull(code=2, path="/archive")
    assert "without a query" in pacs.pull(code=2, path="/dicom-web?user=me")
    pacs.fault = lambda path: 406 if "/instances/" in path else None
    assert "HTTP 406; it must offer DICOM JSON" in pacs.pull(code=2)
    pacs.fault = lambda _: None
    pacs.pull()
    assert_labels(out, EXPECTED)


@pytest.mark.linux
def test_wrong_options_for_a_pacs_are_explained_and_the_right_ones_import(pacs, orthanc, run, out, tmp_path):
    studies = ["--studies", orthanc.folder / "studies", "--retries=0"]
    address = f"https://127.0.0.1:{pacs.server_port}/dicom-web"
    with socket.socket() as closed:
        closed.bind(("127.0.0.2", 0))  # held by this test, and not known as this machine's own name
        silent = f"http://127.0.0.2:{closed.getsockname()[1]}"
        for message, source, options in (
            ("needs --studies", address, []),
            ("there is no such file", address, [*studies, "--ca-file", tmp_path / "absent"]),
            ("give its address with https://", address.removeprefix("https://"), studies),
            ("use an https address", silent, [*studies, "--token-file", tmp_path / "token"]),
            ("cannot be reached; check the address", silent, studies),
        ):
            assert message in run(*options, source=source, code=2)
    pacs.pull()
    assert_labels(out, EXPECTED)


@pytest.fixture
def import_over_http(run, tmp_path, monkeypatch):
    """Import from a PACS that refuses the password; return what is printed, and whether the password arrived."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            received.append(self.headers["Authorization"])
            self.send_response(401 if self.server is remote else 307)
            self.send_header("Location", f"http://127.0.0.2:{remote.server_port}/")
            self.end_headers()

    (tmp_path / "studies").write_text("1.2.3.4")
    (tmp_path / "netrc").write_text("machine 127.0.0.2 login made password up")
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    with ExitStack() as stack:
        # 127.0.0.2 is not known as this machine's own name.
        servers = {
            each: stack.enter_context(ThreadingHTTPServer((each, 0), Handler)) for each in ("127.0.0.1", "127.0.0.2")
        }
        remote = servers["127.0.0.2"]
        for server in servers.values():
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            stack.callback(server.shutdown)

        def attempt(*options, is_redirected=False):
            received.clear()
            host = "127.0.0.1" if is_redirected else "127.0.0.2"
            address = f"http://{host}:{servers[host].server_port}"
            return run("--studies", tmp_path / "studies", "--retries=0", *options, source=address, code=2), any(
                received
            )

        yield attempt


@pytest.mark.linux
def test_a_password_travels_over_plain_http_only_if_that_is_allowed(import_over_http):
    for is_redirected in (False, True):
        for options in ([], ["--allow-http-password"]):
            text, has_arrived = import_over_http(*options, is_redirected=is_redirected)
            assert "unencrypted" in text
            assert has_arrived == bool(options)


@pytest.mark.parametrize("version", ["0.5.0", None])
@pytest.mark.linux
def test_only_a_data_set_of_an_earlier_release_is_continued_with_a_password_over_plain_http(
    import_over_http, run, source, out, tmp_path, version
):
    if version:
        frozen.restore("import", version, tmp_path)
    else:
        write_study(source, 1, {"Leber": LIVER, "Lesion 1": INSIDE})
    (tmp_path / "rules.yaml").write_text(RULES)
    state, rules = f"--state={tmp_path / 'old-state'}", f"--rules={tmp_path / 'rules.yaml'}"
    run(state, rules, "--workers=1")  # an import of this release does not make it a new dataset

    for options, is_redirected in (([], False), ([], True), (["--dry-run"], False)):
        text, has_arrived = import_over_http(state, *options, is_redirected=is_redirected)
        assert "--allow-http-password" in text
        assert has_arrived == ("warning: the password" in text) == bool(version)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "cp1252"])
def test_studies_are_read_from_a_spreadsheet(tmp_path, encoding):
    path = tmp_path / "studies.csv"
    table = 'Liste vom 01.02.2024\r\nName;UID\r\nMüller;"1.2.3.4"\r\n;\r\n# 1.2.3.9\r\nA;2.25.123456\r\nB;1.2.3.4\r\n'
    path.write_text(table, encoding)
    assert read_studies(path) == ["1.2.3.4", "2.25.123456"]
    path.write_text(table + "C;1,23E+20", encoding)
    with pytest.raises(InputError, match="line 8"):
        read_studies(path)
