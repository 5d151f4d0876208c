"""Download from a PACS that ends each response by closing its connection, so that HTTP shows no break."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from hack.dicom_files import item, save
from hypothesis import given
from hypothesis import strategies as st
from pydicom import dcmread, uid
from tests.unit.cli.importing.exports import LIVER, write_study
from tests.unit.memory import peak_memory

from fedward_import.importing.dicomweb import Pacs
from fedward_import.importing.multipart import only_part
from fedward_import.importing.report import CannotImportError, ImportReport

LEVELS = {"studies": "StudyInstanceUID", "series": "SeriesInstanceUID", "instances": "SOPInstanceUID"}
MULTIPART = 'multipart/related; type="application/dicom"; boundary="END"'


class Handler(BaseHTTPRequestHandler):
    """Serves `server.files`. Each download takes the next of `server.faults`: a share to cut at, or a refusal."""

    def do_GET(self):
        server = self.server
        server.paths.append(self.path)
        address = urlsplit(self.path)
        *_, parent, last = address.path.split("/")
        if last in LEVELS:
            files = [each for each in server.files if last != "instances" or each.SeriesInstanceUID == parent]
            uids = sorted({each.get(LEVELS[last]) for each in files})
            rows = [item(**{LEVELS[last]: each}).to_json_dict() for each in uids]
            offset = int(parse_qs(address.query).get("offset", [0])[0])
            self.respond(200, {}, server.listing(json.dumps(rows[offset:])).encode())
            return
        fault = server.faults.pop(0) if server.faults else 1.0
        if isinstance(fault, tuple):
            self.respond(*fault, b"")
            return
        body = server.bodies[last]
        parts = [b"--END\r\nContent-Type: application/dicom\r\n\r\n", body, b"\r\n--END--\r\n"]
        if server.kind != MULTIPART:
            parts = [body]
        if fault < 1:
            parts[parts.index(body) :] = [body[: int(fault * len(body)) | 1]]
        length = {"Content-Length": sum(map(len, parts))} if server.is_buffered else {}
        self.respond(200, {"Content-Type": server.kind, **length}, *parts)

    def respond(self, status, headers, *parts):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        for part in parts:
            self.wfile.write(part)

    def log_message(self, *_):
        pass


@pytest.fixture
def pacs(tmp_path, monkeypatch):
    """A PACS with one slice. Its `download` returns the contents that are kept, and `waits` has the seconds slept."""

    def offer(file):
        server.files = [file]
        server.bodies = {file.SOPInstanceUID: Path(file.filename).read_bytes()}

    def download(retries=1):
        service = Pacs(f"http://127.0.0.1:{server.server_port}", None, None, retries)
        studies = [server.files[0].StudyInstanceUID]
        yielded = list(service.download(studies, tmp_path / "downloads", ImportReport(), lambda *_: None))
        assert yielded == [path for path in (tmp_path / "downloads").rglob("*") if path.is_file()]
        return yielded

    monkeypatch.setenv("no_proxy", "*")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        vars(server).update(paths=[], faults=[], waits=[], kind=MULTIPART, listing=str, offer=offer, download=download)
        server.is_buffered = False
        monkeypatch.setattr(time, "sleep", server.waits.append)
        offer(write_study(tmp_path / "files", 1, {"Liver": LIVER})[0])
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def assert_whole(pacs, paths):
    assert [path.read_bytes() for path in paths] == list(pacs.bodies.values())


@pytest.mark.parametrize("kind", [MULTIPART, "application/dicom"])
@pytest.mark.parametrize("content", ["slice", "compressed slice", "drawing"])
@pytest.mark.parametrize("share", [0.5, 0.8, 0.99])
def test_a_download_that_breaks_off_is_repeated_and_never_kept(pacs, tmp_path, kind, content, share):
    if content == "drawing":
        pacs.offer(dcmread(tmp_path / "files/1/drawing"))
    if content == "compressed slice":
        pacs.files[0].compress(uid.RLELossless, generate_instance_uid=False)
        pacs.offer(save(pacs.files[0]))
    pacs.kind = kind
    pacs.faults = [share] * 3
    assert pacs.download() == []
    assert_whole(pacs, pacs.download())


def test_a_list_that_breaks_off_is_asked_for_again(pacs):
    cuts = [20]
    pacs.listing = lambda text: text[: cuts.pop()] if cuts else text
    assert_whole(pacs, pacs.download())


def test_a_large_file_is_never_in_memory(pacs):
    pacs.files[0].PixelData = bytes(40 << 20)
    pacs.offer(save(pacs.files[0]))
    assert peak_memory(pacs.download) < 10 << 20
    assert_whole(pacs, pacs.download())


@pytest.mark.parametrize(
    ("refusals", "retries", "seconds"),
    [
        ([(429, {})] * 8, 0, 0.5 + 1 + 2 + 4 + 8 + 16 + 32 + 60),
        ([(429, {"Retry-After": "600"})] * 2, 0, 1200),
        ([(503, {"Retry-After": "600"})], 1, 600),
    ],
)
def test_a_pacs_that_asks_for_patience_gets_it(pacs, refusals, retries, seconds):
    pacs.faults = list(refusals)
    assert_whole(pacs, pacs.download(retries))
    assert sum(pacs.waits) == seconds


@pytest.mark.parametrize("headers", [{"Retry-After": "0"}, {"Retry-After": "86400"}])
def test_throttling_without_an_end_stops_the_import(pacs, headers):
    pacs.faults = [(429, headers)] * 100
    with pytest.raises(CannotImportError, match="429"):
        pacs.download()
    assert sum(pacs.waits) <= 3600


@pytest.mark.parametrize("level", ["SeriesInstanceUID", "SOPInstanceUID"])
@pytest.mark.parametrize("listed", ["../../other?a=b", ".."])
def test_a_listed_uid_cannot_change_the_address(pacs, level, listed):
    pacs.listing = lambda text: text.replace(pacs.files[0].get(level), listed)
    assert pacs.download() == []
    searched = {urlsplit(path).path.rpartition("/")[2] for path in pacs.paths}
    assert searched == set(list(LEVELS)[: 2 if level == "SeriesInstanceUID" else 3])


@given(
    content=st.lists(st.sampled_from([b"\r\n", b"--", b"EN", b"x"]), max_size=12).map(b"".join),
    preamble=st.sampled_from([b"", b"\r\n", b"This is a MIME message.\r\n"]),
    headers=st.sampled_from([b"", b"\r\nContent-Type: application/dicom"]),
    size=st.integers(1, 40),
)
def test_a_part_is_whole_wherever_its_message_is_divided(content, preamble, headers, size):
    def read(message):
        return b"".join(only_part((message[start : start + size] for start in range(0, len(message), size)), "END"))

    message = preamble + b"--END" + headers + b"\r\n\r\n" + content + b"\r\n--END--"
    assert read(message) == content
    with pytest.raises(EOFError):
        read(message[:-1])
    with pytest.raises(ValueError, match="several"):
        read(message[:-2] + b"\r\n\r\n")


@pytest.mark.parametrize("kind", [MULTIPART, "application/dicom"])
def test_a_break_is_noticed_behind_a_proxy_that_states_the_length_of_the_rest(pacs, kind):
    pacs.kind = kind
    pacs.is_buffered = True
    pacs.faults = [0.8]
    assert_whole(pacs, pacs.download())
