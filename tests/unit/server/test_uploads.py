"""Resumable uploads."""

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fedward_protocol.reasons import Reason, RefusedError
from fedward_server.uploads import Uploads

UPDATE = (1, 1, "north")
DATA = bytes(range(256)) * 40
DIGEST = hashlib.sha256(DATA).digest()


@given(cuts=st.lists(st.integers(0, len(DATA)), max_size=8), restarts=st.sets(st.integers(0, 8)))
def test_an_update_in_any_chunks_and_with_any_restarts_is_complete(tmp_path_factory, cuts, restarts):
    root = tmp_path_factory.mktemp("uploads")
    uploads = Uploads(root)
    upload = uploads.open(*UPDATE, DIGEST, len(DATA))
    for number, cut in enumerate([*sorted(cuts), len(DATA)]):
        if number in restarts:
            uploads = Uploads(root)
            upload = uploads.open(*UPDATE, DIGEST, len(DATA))
        if cut > upload.offset:
            upload.write(upload.offset, DATA[upload.offset : cut])
    upload.finish()
    assert uploads.path(*UPDATE, DIGEST).read_bytes() == DATA


def test_an_update_with_a_wrong_digest_is_refused_and_deleted(tmp_path):
    uploads = Uploads(tmp_path / "uploads")
    upload = uploads.open(*UPDATE, bytes(32), len(DATA))
    upload.write(0, DATA)
    with pytest.raises(RefusedError) as refused:
        upload.finish()
    assert refused.value.reason is Reason.WRONG_DIGEST
    assert not uploads.path(*UPDATE, bytes(32)).exists()
    again = uploads.open(*UPDATE, DIGEST, len(DATA))
    again.write(0, DATA)
    again.finish()


@pytest.mark.parametrize(
    ("offset", "data", "reason"),
    [(1, b"x", Reason.WRONG_OFFSET), (0, DATA + b"x", Reason.MALFORMED)],
)
def test_chunks_that_do_not_fit_are_refused(tmp_path, offset, data, reason):
    upload = Uploads(tmp_path / "uploads").open(*UPDATE, DIGEST, len(DATA))
    with pytest.raises(RefusedError) as refused:
        upload.write(offset, data)
    assert refused.value.reason is reason
    assert upload.offset == 0


def test_an_update_larger_than_the_free_space_is_refused_before_its_first_byte(tmp_path):
    uploads = Uploads(tmp_path / "uploads")
    with pytest.raises(RefusedError) as refused:
        uploads.open(*UPDATE, DIGEST, 1 << 60)
    assert refused.value.reason is Reason.STORAGE_FULL


def test_a_second_stream_takes_over_an_upload_and_the_first_cannot_write_any_more(tmp_path):
    uploads = Uploads(tmp_path / "uploads")
    first = uploads.open(*UPDATE, DIGEST, len(DATA))
    first.write(0, DATA[:10])
    second = uploads.open(*UPDATE, DIGEST, len(DATA))
    assert second.offset == 10
    with pytest.raises(RefusedError):
        first.write(10, DATA[10:20])
    second.write(10, DATA[10:])
    second.finish()


def test_sweeping_keeps_the_open_round_and_deletes_the_others(tmp_path):
    uploads = Uploads(tmp_path / "uploads")
    for update in (UPDATE, (1, 2, "north")):
        upload = uploads.open(*update, DIGEST, len(DATA))
        upload.write(0, DATA)
        upload.finish()
    uploads.keep({(1, 2)})
    assert not uploads.path(*UPDATE, DIGEST).exists()
    assert uploads.path(1, 2, "north", DIGEST).read_bytes() == DATA
    assert uploads.nbytes() == len(DATA)


def test_a_stream_that_takes_over_a_complete_upload_can_finish_it(tmp_path):
    uploads = Uploads(tmp_path / "uploads")
    first = uploads.open(*UPDATE, DIGEST, len(DATA))
    first.write(0, DATA)
    first.finish()
    second = uploads.open(*UPDATE, DIGEST, len(DATA))
    assert second.offset == len(DATA)
    first.close()
    second.finish()
    assert second.path.read_bytes() == DATA
