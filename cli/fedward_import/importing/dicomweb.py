"""Download studies from a PACS with DICOMweb (QIDO-RS and WADO-RS)."""

from __future__ import annotations

import hashlib
import json
import logging
import random
import re
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from email.message import Message
from email.utils import mktime_tz, parsedate_tz
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

import requests
from pydicom import dcmread
from pydicom.dataelem import RawDataElement
from pydicom.uid import DeflatedExplicitVRLittleEndian

from fedward_import.dicom.attributes import PIXEL_TAGS, UNDEFINED_LENGTH, Attributes, parse, transfer_syntax
from fedward_import.dicom.documents import is_document, is_document_series
from fedward_import.dicom.errors import DicomError, parsing
from fedward_import.importing.multipart import only_part
from fedward_import.importing.report import CannotImportError, ImportReport, Progress
from fedward_protocol.files import replacing

T = TypeVar("T")

_log = logging.getLogger(__name__)

_PAGE = 200
"""The number of search results in a page. Azure refuses more."""
_CONNECTIONS = 4
_TIMEOUT_SECONDS = (10, 120)
_MAX_BACKOFF_SECONDS = 60
_PATIENCE_SECONDS = 3600
"""The longest wait that a PACS may ask for. For throttling, it is the sum of one request's waits."""
_PARSING = threading.Lock()
"""Serialises `parsing`, which changes the process's filters of warnings."""
_CHUNK_BYTES = 1 << 20
_MAX_PAGE_BYTES = 16 << 20
_JSON = "application/dicom+json, application/json"
_DICOM = 'multipart/related; type="application/dicom"; transfer-syntax=*'
_UID = re.compile(r"[0-9A-Za-z][0-9A-Za-z._-]{0,127}")
"""What may become part of an address. DICOM allows only 64 digits and dots, but some anonymisers write more."""
_FAILURES_IN_A_ROW = 3
"""After so many failed studies, the PACS is tested for an outage, and retries are brief until a file arrives."""
_BRIEF_WAIT_SECONDS = 1
_PROBED_STUDIES = 3
_NO_STUDY = "2.25.1"
"""A valid UID that no study has. A search for it tests the PACS without depending on any study."""
_MAX_RENEWALS = 3
_TRANSIENT = frozenset({408, 500, 502, 503, 504})
_SERIES_UID = "0020000E"
_INSTANCE_UID = "00080018"
_MODALITY = "00080060"
_SOP_CLASS = "00080016"
_INSTANCE_COUNT = "00201208"
_SERIES_INSTANCE_COUNT = "00201209"
_EXPORT = "ask the PACS's administrator, or export the studies as files"
_NOT_DOWNLOADED = "reports, plans, videos and other objects that are not scans, which were not downloaded"
_REMEDIES = {
    403: "check --token-file and its rights",
    404: "check the address, which often ends in /dicom-web",
    406: f"it must offer DICOM JSON, and files in their stored transfer syntax; {_EXPORT}",
}


class _StudyError(Exception):
    """One study cannot be downloaded; the import goes on with the others."""

    series = ""
    """The UID of the series whose file failed, if the study could be listed."""


class _UnavailableError(_StudyError):
    """A request has failed in a way that an outage of the whole PACS would also explain."""


class _DisconnectedError(_UnavailableError):
    """A connection was refused or closed without a response."""


class _Series(NamedTuple):
    """A series as the PACS lists it. `files` is 0 if it states no number."""

    uid: str
    modality: str
    files: int


class _Client(NamedTuple):
    """One thread's connection to a PACS. `verify` is the file of trusted authorities, or None for the usual ones."""

    url: str
    session: requests.Session
    verify: str | None

    def get(self, path: str, accept: str, query: dict[str, str | int]) -> requests.Response:
        """Return a successful response whose body has not been read yet."""
        response = self.session.get(
            f"{self.url}/{path}",
            params=query,
            headers={"Accept": accept},
            stream=True,
            timeout=_TIMEOUT_SECONDS,
            verify=self.verify,  # REQUESTS_CA_BUNDLE would take precedence over session.verify
        )
        if not response.ok:
            response.close()
        response.raise_for_status()
        return response

    def search(self, path: str, **query: str | int) -> list[dict[str, Any]]:
        """Return one page of a search's results."""
        content = b""
        with self.get(path, _JSON, query) as response:
            for chunk in response.iter_content(_CHUNK_BYTES):
                content += chunk
                if len(content) > _MAX_PAGE_BYTES:
                    raise _StudyError(f"a page of search results exceeds {_MAX_PAGE_BYTES >> 20} MiB; {_EXPORT}")
        content = content.strip()
        try:
            # Names in another encoding do no harm, because only UIDs and numbers are used.
            found = json.loads(content.decode(errors="replace") or "[]")
        except ValueError as error:
            if content.startswith(b"["):
                raise EOFError from error
            raise
        return [found] if isinstance(found, dict) else list(found)  # some servers omit the list around one result


class _PasswordGuard(requests.adapters.HTTPAdapter):  # type: ignore[misc]
    """An HTTP adapter that calls `check` before it sends credentials over an unencrypted connection.

    Every request is checked, because `requests` adds the password from ~/.netrc again after a redirect.
    """

    def __init__(self, check: Callable[[], None]) -> None:
        super().__init__()
        self._check = check

    def send(self, request: requests.PreparedRequest, *arguments: Any, **options: Any) -> requests.Response:
        if "Authorization" in request.headers and _is_unencrypted(request.url or ""):
            self._check()
        return super().send(request, *arguments, **options)


class Pacs:
    """A DICOMweb service.

    Args:
        url: the service's root, such as https://pacs.example.org/dicom-web.
        token: returns the bearer token. It is called for each request, because tokens expire.
        ca_file: the authorities to trust instead of the public ones.
        retries: how often a failed request is repeated. One that the PACS has throttled does not count as failed.
        check_http_password: called before a password from ~/.netrc crosses the network unencrypted. It raises a
            CannotImportError to prevent that.
    """

    def __init__(
        self,
        url: str,
        token: Callable[[], str] | None,
        ca_file: Path | None,
        retries: int,
        *,
        check_http_password: Callable[[], None] = lambda: None,
    ) -> None:
        _check_address(url, has_token=token is not None)
        self._check_http_password = check_http_password
        self._url = url.rstrip("/")
        self._token = token
        self._ca_file = ca_file
        self._retries = retries
        self._failures = 0
        self._of_thread = threading.local()
        self._is_stopping = False
        if self.exposes_password:
            check_http_password()

    @property
    def exposes_password(self) -> bool:
        """Whether a password from ~/.netrc would cross the network unencrypted."""
        return _is_unencrypted(self._url) and requests.utils.get_netrc_auth(self._url) is not None

    def download(
        self, studies: Sequence[str], folder: Path, report: ImportReport, progress: Progress
    ) -> Iterator[Path]:
        """Download the studies' files that `folder` lacks, and yield the paths of each study that is complete.

        An incomplete study is reported and skipped: without its last slices or a SEG, it would import without error and
        be wrong. Reports and other objects that no import can use are not downloaded.

        Raises:
            CannotImportError: the PACS refuses access, or is down.
        """
        folder.mkdir(0o700, parents=True, exist_ok=True)
        self._is_stopping = False
        with ThreadPoolExecutor(_CONNECTIONS) as threads, ExitStack() as leaving:
            leaving.callback(self._stop_waiting)
            for done, study in enumerate(studies, 1):
                try:
                    files = list(threads.map(partial(self._fetch, folder, study), self._instances(study, report)))
                except _StudyError as error:
                    if isinstance(error, _UnavailableError):
                        self._failures += 1
                        self._stop_if_down(error, studies[done:])
                    report.problems.add(_place(study, error.series), str(error))
                else:
                    self._failures = 0
                    yield from files
                progress("downloading studies", len(studies))

    def _stop_waiting(self) -> None:
        self._is_stopping = True

    def _stop_if_down(self, error: _UnavailableError, remaining: Sequence[str]) -> None:
        """Raise a CannotImportError if a study's failure is due to the whole PACS."""
        if isinstance(error, _DisconnectedError):
            if not self._responds(remaining):
                raise CannotImportError(
                    f"{self._url} cannot be reached; check the address, and run again to resume. If the PACS has no "
                    "DICOMweb, export the studies as files, or send them to an Orthanc"
                ) from error
        elif remaining and self._failures >= _FAILURES_IN_A_ROW and not self._responds(remaining):
            raise CannotImportError(f"{self._url} seems to be down, since every search fails: {error}") from error

    def _responds(self, remaining: Sequence[str]) -> bool:
        """Return whether any of a few searches works. They differ between runs, so no study can block every run."""
        for study in (_NO_STUDY, *random.sample(remaining, min(len(remaining), _PROBED_STUDIES))):
            try:
                self._request(partial(_count_instances, study), may_retry=False)
            except _UnavailableError:
                continue
            except _StudyError:
                pass  # a refusal is a response too
            return True
        return False

    def _instances(self, study: str, report: ImportReport) -> list[tuple[str, str]]:
        """Return the (series UID, instance UID) of each usable file of a study, or raise if the PACS lists only some.

        Only the searches that the DICOMweb standard (PS3.18) requires of every server are used.
        """
        expected = self._request(partial(_count_instances, study))
        series, is_whole = self._all_pages(partial(_list_series, study)) if expected is not None else (set(), True)
        if not series:
            raise _StudyError("the PACS has no such study; check its Study Instance UID")
        usable: set[tuple[str, str]] = set()
        counts: dict[str, int] = {}
        is_short = False
        for uid, modality, stated in series:
            if is_document_series(modality):
                report.unused.add(_place(study, uid), _NOT_DOWNLOADED)
                counts[uid] = stated or self._count_documents(study, uid)
                if not counts[uid]:
                    expected = 0  # the study's total includes an unknown number of documents
                continue
            instances, has_ended = self._all_pages(partial(_list_instances, study, uid))
            for instance, sop_class in instances:
                if is_document(sop_class):
                    report.unused.add(_place(study, uid), _NOT_DOWNLOADED)
                else:
                    usable.add((uid, instance))
            counts[uid] = len(instances)
            is_short = is_short or len(instances) < stated
            is_whole = is_whole and (has_ended or stated > 0)
        listed = sum(counts.values())
        if not listed or is_short or listed < (expected or 0) or not (is_whole or expected):
            raise _StudyError("the PACS does not list a study in full; raise its limit on results, or export files")
        return sorted(usable)

    def _count_documents(self, study: str, series: str) -> int:
        """Return the number of files in a series that is not downloaded, or 0 if the PACS does not list them."""
        try:
            instances, _ = self._all_pages(partial(_list_instances, study, series))
        except _StudyError:
            return 0
        return len(instances)

    def _all_pages(self, search: Callable[[int, _Client], list[T]]) -> tuple[set[T], bool]:
        """Return all results of a search, and whether an empty page confirmed their end.

        A short page confirms nothing, because servers cap pages.
        """
        found: set[T] = set()
        offset = 0
        while page := self._request(partial(search, offset)):
            if found.issuperset(page):  # the server ignores the offset
                return found, False
            found.update(page)
            offset += len(page)
        return found, True

    def _fetch(self, folder: Path, study: str, uids: tuple[str, str]) -> Path:
        name = hashlib.sha256(ascii((self._url, uids)).encode()).hexdigest()[:32]
        path = folder / study / f"{name}.dcm"
        if not path.exists():
            try:
                self._request(partial(_retrieve, study, *uids, path))
            except _StudyError as error:
                error.series = uids[0]
                raise
            self._failures = 0
        return path

    def _request(self, call: Callable[[_Client], T], *, may_retry: bool = True) -> T:
        """Make a request, and repeat it after a failure that may pass."""
        attempt = 0
        renewals = 0
        throttled_seconds = 0.0
        while True:
            try:
                return call(self._client())
            except (requests.RequestException, EOFError) as error:
                if renewals < _MAX_RENEWALS and self._has_newer_token(error):
                    renewals += 1
                    continue
                if _status_of(error) == HTTPStatus.TOO_MANY_REQUESTS:
                    throttled_seconds += self._wait_while_throttled(error, throttled_seconds)
                    continue
                wait = _wait_after(error, attempt) if may_retry else None
                if wait is None or attempt == self._retries or not self._is_worth_waiting(wait):
                    raise self._explain(error) from error
            except (CannotImportError, _StudyError, OSError):  # other OSErrors are those of the disk
                raise
            except Exception as error:  # a malformed response makes its parser raise anything
                raise self._explain(error) from error
            self._wait(wait)
            attempt += 1

    def _wait_while_throttled(self, error: Exception, waited: float) -> float:
        """Wait as long as the PACS asks, or else twice as long each time, and return the seconds."""
        seconds = max(_requested_seconds(error) or 0, min(waited + 0.5, _MAX_BACKOFF_SECONDS))
        if waited + seconds > _PATIENCE_SECONDS:
            raise CannotImportError(
                f"{self._url} limits requests (HTTP 429) for more than an hour; run again later to resume"
            ) from error
        self._wait(seconds)
        return seconds

    def _wait(self, seconds: float) -> None:
        if seconds >= _MAX_BACKOFF_SECONDS:
            _log.warning("the PACS is busy, so a request waits for %d s", seconds)
        # In short steps, because an import that is interrupted waits for its threads.
        while seconds > 0:
            if self._is_stopping:
                raise CannotImportError("the download has been stopped")
            time.sleep(min(seconds, 1))
            seconds -= 1

    def _has_newer_token(self, error: Any) -> bool:
        """Return whether a request was refused for a token that has been replaced since."""
        if self._token is None or _status_of(error) != HTTPStatus.UNAUTHORIZED:
            return False
        return error.response.request.headers.get("Authorization") not in (None, f"Bearer {self._token()}")

    def _is_worth_waiting(self, seconds: float) -> bool:
        """Return whether to wait for a retry. An archive that is offline must not cost minutes for each study."""
        return seconds <= (_PATIENCE_SECONDS if self._failures < _FAILURES_IN_A_ROW else _BRIEF_WAIT_SECONDS)

    def _client(self) -> _Client:
        if not hasattr(self._of_thread, "client"):
            session = requests.Session()
            session.mount("http://", _PasswordGuard(self._check_http_password))
            if self._token:
                session.auth = partial(_authorise, self._token)
            self._of_thread.client = _Client(self._url, session, str(self._ca_file) if self._ca_file else None)
        client: _Client = self._of_thread.client
        return client

    def _explain(self, error: Exception) -> Exception:
        if isinstance(error, requests.exceptions.SSLError):
            return CannotImportError(f"TLS with {self._url} failed; check the host's name, and give its --ca-file")
        if isinstance(error, EOFError | requests.exceptions.ChunkedEncodingError):
            return _UnavailableError("a response of the PACS breaks off; run again to resume")
        if isinstance(error, requests.ConnectionError):
            return _DisconnectedError("the PACS closes the connection; run again to resume")
        if isinstance(error, requests.Timeout):
            return _UnavailableError("the PACS does not respond in time; run again to resume")
        if not isinstance(error, requests.HTTPError):
            kind = type(error).__name__
            return _StudyError(f"a response is not DICOMweb ({kind}); check the address, and run again")
        status = error.response.status_code
        if status == HTTPStatus.UNAUTHORIZED:
            return CannotImportError(
                f"{self._url} refuses access (HTTP 401); give either a valid token in --token-file, or a password in "
                f"~/.netrc, as in: machine {urlsplit(self._url).hostname} login NAME password PASSWORD"
            )
        if status in _TRANSIENT:
            return _UnavailableError(f"the PACS responds with HTTP {status}; run again to resume")
        return _StudyError(f"the PACS responds with HTTP {status}; {_REMEDIES.get(status, _EXPORT)}")


def _place(study: str, series: str) -> str:
    return f"study {study}, series {series}" if series else f"study {study}"


def _status_of(error: Exception) -> int | None:
    return int(error.response.status_code) if isinstance(error, requests.HTTPError) else None


def _check_address(url: str, *, has_token: bool) -> None:
    if not re.fullmatch(r"https?://([\w.-]+|\[[0-9a-fA-F:]+\])(:\d{1,5})?(/[^\s?#]*)?", url):
        raise CannotImportError("give the PACS as https://HOST/PATH without a query; a password belongs in ~/.netrc")
    if has_token and _is_unencrypted(url):
        raise CannotImportError("the token would travel unencrypted; use an https address")


def _is_unencrypted(url: str) -> bool:
    address = urlsplit(url)
    return address.scheme == "http" and address.hostname not in ("localhost", "127.0.0.1", "::1")


def _authorise(token: Callable[[], str], request: Any) -> Any:
    request.headers["Authorization"] = f"Bearer {token()}"
    return request


def _wait_after(error: Any, attempt: int) -> float | None:
    """Return the seconds until the next attempt, or None if it would fail in the same way."""
    if isinstance(error, requests.exceptions.SSLError | ValueError) and "EOF" not in str(error):
        return None
    if _status_of(error) not in (None, *_TRANSIENT):
        return None
    requested = _requested_seconds(error)
    return min(0.5 * 2.0**attempt, _MAX_BACKOFF_SECONDS) if requested is None else requested


def _requested_seconds(error: Any) -> float | None:
    """Return the wait that a response asks for in its header Retry-After, if it does."""
    requested = error.response.headers.get("Retry-After", "") if _status_of(error) else ""
    if requested.isdecimal():
        return float(requested)
    if date := parsedate_tz(requested):
        with suppress(ValueError, OverflowError):  # the year is out of range
            seconds = mktime_tz(date) - time.time()
            return seconds if seconds > 0 else None  # the clocks differ
    return None


def _count_instances(study: str, client: _Client) -> int | None:
    """Return how many files the server states for a study: 0 if it states none, None if it lacks the study."""
    found = client.search("studies", StudyInstanceUID=study, includefield=_INSTANCE_COUNT)
    if not found:
        return None
    return _count(found[0], _INSTANCE_COUNT) if len(found) == 1 else 0


def _list_series(study: str, offset: int, client: _Client) -> list[_Series]:
    page = client.search(f"studies/{study}/series", includefield=_SERIES_INSTANCE_COUNT, limit=_PAGE, offset=offset)
    return [
        _Series(_uid(each, _SERIES_UID), _text(each, _MODALITY), _count(each, _SERIES_INSTANCE_COUNT)) for each in page
    ]


def _list_instances(study: str, series: str, offset: int, client: _Client) -> list[tuple[str, str]]:
    """Return the UID of each file, and that of its class or ""."""
    page = client.search(f"studies/{study}/series/{series}/instances", limit=_PAGE, offset=offset)
    return [(_uid(each, _INSTANCE_UID), _text(each, _SOP_CLASS)) for each in page]


def _uid(result: dict[str, Any], tag: str) -> str:
    uid = _text(result, tag).rstrip("\0 ")
    if not _UID.fullmatch(uid):
        raise _StudyError(f"the PACS lists a series or file without a valid UID; {_EXPORT}")
    return uid


def _text(result: dict[str, Any], tag: str) -> str:
    values = result.get(tag, {}).get("Value")
    return str(values[0] or "") if values else ""


def _count(result: dict[str, Any], tag: str) -> int:
    counts = result.get(tag, {}).get("Value")
    return int(counts[0] or 0) if counts else 0


def _retrieve(study: str, series: str, instance: str, path: Path, client: _Client) -> None:
    """Store a file's bytes unchanged. Nothing is stored unless all of them arrive."""
    address = f"studies/{study}/series/{series}/instances/{instance}"
    with client.get(address, _DICOM, {}) as response, replacing(path, 0o600) as file:
        headers = Message()
        headers["Content-Type"] = response.headers.get("Content-Type", "")
        if headers.get_content_type() not in ("multipart/related", "application/dicom"):
            raise ValueError("no DICOM")
        boundary = headers.get_boundary()
        chunks = response.iter_content(_CHUNK_BYTES)
        # Behind a proxy, HTTP need not show that a response has broken off. Only the closing boundary does.
        file.writelines(only_part(chunks, boundary) if boundary else chunks)
        file.flush()
        draft = Path(file.name)
        # A proxy that buffers a response states the length of what it has received.
        if not boundary and not _is_whole(draft):
            raise EOFError
        if _instance_uid_of(draft) != instance:
            raise ValueError("another instance")


def _is_whole(path: Path) -> bool:
    """Return whether a file's last element ends with the file. Some servers send a file without boundaries."""
    try:
        with _PARSING, parsing(), path.open("rb") as file:
            dataset = dcmread(file, defer_size=_CHUNK_BYTES, force=True)
            # pydicom accepts a short value, and drops compressed pixels that lack their end.
            last: object = dataset.get_item(max(dataset.keys()), keep_deferred=True)
    except DicomError:
        return False
    if "BitsAllocated" in dataset and not any(tag in dataset for tag in PIXEL_TAGS):
        return False
    is_deflated = transfer_syntax(dataset) == DeflatedExplicitVRLittleEndian
    if is_deflated or not isinstance(last, RawDataElement) or last.length == UNDEFINED_LENGTH:
        return True  # its end is marked, and has been found
    return last.value_tell + last.length == path.stat().st_size


def _instance_uid_of(path: Path) -> str:
    with _PARSING, parsing(), path.open("rb") as file:
        return Attributes(parse(file, lambda tag, *_: tag > int(_INSTANCE_UID, 16))).text("SOPInstanceUID")
