"""Tensor files, updates from untrusted senders, and chunks on the wire."""

import contextlib
import errno
import io
import json
import struct

import numpy as np
import pytest
import safetensors.numpy
import zstandard
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.properties import SHARED_FIXTURES
from tests.unit.protocol.updates import encode_update

from fedward_protocol.files import digest_file
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import (
    BLOCK,
    CHUNK,
    MAX_HEADER,
    Layout,
    TensorFile,
    TensorSpec,
    blocks,
    check_finite,
    chunk_data,
    largest_update_nbytes,
    open_update,
    read_chunks,
    read_tensors,
    update_part,
    write_tensors,
    writing,
)
from fedward_protocol.wire import federation_pb2 as pb

names = st.text(st.characters(categories=["L", "N", "P", "S"]), min_size=1, max_size=12).filter("__metadata__".__ne__)
shapes = st.lists(st.integers(0, 5), max_size=4).map(tuple)
tables = st.dictionaries(names, shapes, min_size=1, max_size=8)
same_folder = settings(max_examples=30, suppress_health_check=SHARED_FIXTURES)

RANDOM = np.random.default_rng(0)
LARGE = {"a.big": RANDOM.normal(size=BLOCK + 17).astype(np.float32), "b": np.ones((2, 3), np.float32)}


def arrays(table, dtype=np.float32):
    return {name: RANDOM.normal(size=shape).astype(dtype) for name, shape in table.items()}


def refusal(call, *arguments):
    with pytest.raises(RefusedError) as refused:
        call(*arguments)
    return refused.value.reason


@given(tables)
@same_folder
def test_files_are_identical_to_those_of_the_safetensors_package(tmp_path, table):
    tensors = arrays(table)
    written = write_tensors(tmp_path / "ours", tensors)
    assert (tmp_path / "ours").read_bytes() == safetensors.numpy.save(tensors)
    assert written == digest_file(tmp_path / "ours")
    read = read_tensors(tmp_path / "ours")
    assert read.keys() == tensors.keys()
    assert all(np.array_equal(read[name], tensors[name]) for name in tensors)


def test_half_precision_and_metadata_are_read(tmp_path):
    tensors = arrays({"w": (3, 2)}, np.float16)
    safetensors.numpy.save_file(tensors, tmp_path / "file", {"made": "elsewhere"})
    assert np.array_equal(read_tensors(tmp_path / "file")["w"], tensors["w"].astype(np.float32))


def container(document, data=b""):
    text = document if isinstance(document, bytes) else json.dumps(document).encode()
    return struct.pack("<Q", len(text)) + text + data


def entry(dtype="F32", shape=(2,), offsets=(0, 8)):
    return {"dtype": dtype, "shape": shape, "data_offsets": offsets}


MALFORMED_FILES = {
    "nothing": b"",
    "a cut-off header": struct.pack("<Q", 100) + b"{}",
    "a header beyond the bound": struct.pack("<Q", MAX_HEADER + 1) + b"{}",
    "no JSON": container(b"{oops"),
    "a JSON list": container([]),
    "JSON nested without end": container(b'{"w":' + b"[" * 100_000),
    "a number of 5000 digits": container(b'{"w":{"dtype":"F32","shape":[' + b"9" * 5000 + b'],"data_offsets":[0,8]}}'),
    "a missing field": container({"w": {"dtype": "F32", "shape": [2]}}),
    "another dtype": container({"w": entry("I64", (1,))}, bytes(8)),
    "two negative axes": container({"w": entry(shape=(-2, -1))}, bytes(8)),
    "an enormous shape": container({"w": entry(shape=(2**62, 4))}, bytes(8)),
    "65 axes": container({"w": entry(shape=[1] * 65, offsets=(0, 4))}, bytes(4)),
    "a length that is not the shape's": container({"w": entry(offsets=(0, 4))}, bytes(4)),
    "a gap": container({"v": entry(offsets=(0, 8)), "w": entry(offsets=(12, 20))}, bytes(20)),
    "an overlap": container({"v": entry(offsets=(0, 8)), "w": entry(offsets=(4, 12))}, bytes(12)),
    "half of a surrogate pair": container(b'{"\\udc80":{"dtype":"F32","shape":[2],"data_offsets":[0,8]}}', bytes(8)),
    "a file that is too long": container({"w": entry()}, bytes(9)),
    "a file that is too short": container({"w": entry()}, bytes(7)),
}


@pytest.mark.parametrize("contents", MALFORMED_FILES.values(), ids=MALFORMED_FILES.keys())
def test_a_malformed_file_is_refused(tmp_path, contents):
    (tmp_path / "file").write_bytes(contents)
    assert refusal(TensorFile, tmp_path / "file") is Reason.MALFORMED


def test_files_are_written_atomically(tmp_path, monkeypatch):
    path, layout = tmp_path / "file", Layout.of([TensorSpec("w", "F32", (4,))])
    path.write_text("before")
    with pytest.raises(ValueError, match="bytes were written"), writing(path, layout) as writer:
        writer.write(np.ones(3, np.float32))

    def full(_):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr("os.fsync", full)
    assert refusal(write_tensors, path, {"w": np.ones(4, np.float32)}) is Reason.STORAGE_FULL
    assert [(each.name, each.read_text()) for each in tmp_path.iterdir()] == [("file", "before")]


# ------------------------------------------------------------ updates


class InMemory:
    def __init__(self, tensors):
        self.tensors, self.blocks_read = tensors, []

    def read(self, name, start, stop):
        self.blocks_read.append((name, start, stop))
        return self.tensors[name].reshape(-1)[start:stop]


def layout_of(tensors):
    return Layout.of(TensorSpec(name, "F32", values.shape) for name, values in tensors.items())


@pytest.mark.parametrize(("encoding", "error"), [("fp32", 0), ("fp16", 1e-3)])
def test_an_update_is_written_in_one_pass_and_read_back(tmp_path, encoding, error):
    source, model, path = InMemory(LARGE), layout_of(LARGE), tmp_path / "update"
    written = encode_update(path, source, model, encoding)
    assert written == encode_update(path, InMemory(LARGE), model, encoding) == digest_file(path)
    assert source.blocks_read == list(blocks(model))
    assert written.nbytes <= largest_update_nbytes(model)
    update = open_update(path, model)
    check_finite(update)
    for name, values in LARGE.items():
        np.testing.assert_allclose(update.read(name), values.reshape(-1), rtol=error, atol=error)


@pytest.mark.parametrize("encoding", ["fp32", "fp16"])
@pytest.mark.parametrize("bad", [np.nan, np.inf, -np.inf, 1e6])
@pytest.mark.parametrize("place", [0, BLOCK + 16])
def test_nan_and_infinity_anywhere_are_refused(tmp_path, encoding, bad, place):
    tensors = {**LARGE, "a.big": LARGE["a.big"].copy()}
    tensors["a.big"][place] = bad
    encode_update(tmp_path / "update", InMemory(tensors), layout_of(tensors), encoding)
    update = open_update(tmp_path / "update", layout_of(tensors))
    if (encoding, bad) == ("fp32", 1e6):
        check_finite(update)
    else:  # 1e6 does not fit into fp16
        assert refusal(check_finite, update) is Reason.NOT_FINITE


def test_an_update_of_another_model_is_refused(tmp_path):
    path = tmp_path / "update"
    encode_update(path, InMemory(LARGE), layout_of(LARGE), "fp32")
    renamed = {"a.big": LARGE["a.big"], "c": LARGE["b"]}
    for other in ({**LARGE, "b": np.ones((3, 2))}, renamed, {**LARGE, "c": np.ones(1)}):
        assert refusal(open_update, path, layout_of(other)) is Reason.WRONG_SHAPE
    assert refusal(open_update, path, layout_of({"b": LARGE["b"]})) is Reason.TOO_LARGE


@given(st.binary(min_size=1, max_size=4), st.integers(0, 2000))
@same_folder
def test_a_damaged_update_is_refused_or_read_without_other_errors(tmp_path, damage, place):
    tensors = {"v": np.arange(50, dtype=np.float32), "w": np.arange(12, dtype=np.float32).reshape(3, 4)}
    path = tmp_path / "update"
    encode_update(path, InMemory(tensors), layout_of(tensors), "fp32")
    good = path.read_bytes()
    place %= len(good)
    path.write_bytes((good[:place] + damage + good[place + len(damage) :])[: len(good)])
    with contextlib.suppress(RefusedError):
        check_finite(open_update(path, layout_of(tensors)))


# ------------------------------------------------------------ chunks

CONTENTS = np.random.default_rng(0).bytes(CHUNK) + b"\x00" * CHUNK + b"the end"


@given(st.integers(0, len(CONTENTS)), st.sampled_from(["none", "zstd"]))
@settings(max_examples=20)
def test_chunks_from_any_offset_contain_the_remaining_bytes(offset, compression):
    chunks = [
        pb.UpdatePart.FromString(update_part(each)).chunk
        for each in read_chunks(io.BytesIO(CONTENTS), offset, compression)
    ]
    assert b"".join(map(chunk_data, chunks)) == CONTENTS[offset:]
    assert [chunk.offset for chunk in chunks] == list(range(offset, len(CONTENTS), CHUNK))


def test_only_chunks_that_shrink_are_compressed():
    chunks = [pb.Chunk.FromString(each) for each in read_chunks(io.BytesIO(CONTENTS), 0, "zstd")]
    assert [chunk.compression for chunk in chunks] == ["", "zstd", ""]


WRONG_LENGTH = bytearray(zstandard.ZstdCompressor().compress(b"ab" * 200))
WRONG_LENGTH[5:7] = b"\x00\x00"


MALFORMED_CHUNKS = {
    "long": (b"x" * (CHUNK + 1), ""),
    "bomb": (zstandard.compress(b"\x00" * (CHUNK + 1)), "zstd"),
    "unsized bomb": (zstandard.ZstdCompressor(write_content_size=False).compress(b"\x00" * (50 * CHUNK)), "zstd"),
    "wrong length": (bytes(WRONG_LENGTH), "zstd"),
    "trailing bytes": (zstandard.compress(b"x") + b"and more", "zstd"),
    "truncated": (zstandard.compress(b"x" * 100)[:-2], "zstd"),
    "no frame": (b"not a frame", "zstd"),
    "empty": (b"", "zstd"),
    "gzip": (b"x", "gzip"),
}


@pytest.mark.parametrize(("data", "compression"), MALFORMED_CHUNKS.values(), ids=MALFORMED_CHUNKS)
def test_a_malformed_chunk_is_refused(data, compression):
    assert refusal(chunk_data, pb.Chunk(data=data, compression=compression)) is Reason.MALFORMED
