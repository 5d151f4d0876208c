"""Parsers of untrusted bytes either refuse them or return something usable.

For a longer search: FUZZ_CASES=100000 FUZZ_SEED=7 pytest tests/unit/protocol/test_fuzzing.py
"""

import json
import os
import random
import re
import struct
from contextlib import suppress

import numpy as np
import pytest
import safetensors.numpy
import zstandard
from tests.stored import frozen
from tests.unit.protocol.encoded_updates import normal, pack
from tests.unit.protocol.job_tokens import KEY, NOW, job_token, signed

from fedward_protocol.encodings.updates import check_finite, open_update
from fedward_protocol.job_token import read, sign, verify
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import CHUNK, TensorFile, chunk_data, read_tensors
from fedward_protocol.wire import federation_pb2 as pb

CASES = int(os.environ.get("FUZZ_CASES", "600"))
SEED = int(os.environ.get("FUZZ_SEED", "0"))

TENSORS = {
    "w": normal((3, 5)),
    "tied": normal((3, 5)),
    "few": normal(301, 0.02),
    "many": normal(45, 0.3),
    "zero": np.zeros(4),
    "empty": np.zeros((0, 2)),
}
NUMBERS = [0, 1, 2, 3, 4, 8, 15, 40, 45, 301, 2**16, 2**32, 2**47, 2**63, 2**64 - 1]
JSON_VALUES = [
    *map(str, NUMBERS),
    *("-1", "1.5", "1e999", "NaN", "null", "true", "[]", "{}", '""', '"F16"', '"I8"', r'"\ud800"'),
    *('"__metadata__"', '"0001-01-01T00:00:00+23:59"', f"[0,{2**47},{2**47}]", "[" * 1500),
]
JSON_VALUE = re.compile(rb'"[^"]*"|\[[\d,]*\]|\d+')


def mutants(original):
    drawn = random.Random(SEED)
    for _ in range(CASES):
        data = bytearray(original)
        for _ in range(drawn.choice([1, 1, 2, 4])):
            if data:
                mutate(data, drawn)
        yield bytes(data)


def mutate(data, drawn):
    place = drawn.randrange(len(data))
    word = place - place % 8
    match drawn.randrange(8):
        case 0:
            del data[place : place + drawn.choice([1, 8, len(data)])]
        case 1:
            data[place:place] = drawn.randbytes(drawn.choice([1, 8]))
        case 2 | 3:
            data[word : word + 8] = struct.pack("<Q", drawn.choice(NUMBERS))
        case 4 | 5 | 6 if data.startswith(b"{") and (found := JSON_VALUE.search(bytes(data), place)):
            data[found.start() : found.end()] = drawn.choice(JSON_VALUES).encode()
        case _:
            data[place] ^= 1 << drawn.randrange(8)


def safetensors_mutants(original):
    """Also change only the header, and correct its length, to get past the first check."""
    yield from mutants(original)
    border = 8 + struct.unpack_from("<Q", original)[0]
    for header in mutants(original[8:border]):
        yield struct.pack("<Q", len(header)) + header + original[border:]


def as_files(contents, folder):
    path = folder / "mutant"
    for content in contents:
        path.unlink(missing_ok=True)  # the last one may still be mapped
        path.write_bytes(content)
        yield path


def check_updates(files, model, encoding):
    outcomes = set()
    for path in files:
        try:
            update = open_update(path, model, encoding)
            check_finite(update, model)
        except RefusedError:
            outcomes.add("refused")
            continue
        outcomes.add("accepted")
        for spec in model.specs:  # the aggregator reads other ranges than the check
            middle = spec.size // 2
            parts = [update.read(spec.name, 0, middle), update.read(spec.name, middle, spec.size)]
            assert sum(np.isfinite(part).sum() for part in parts) == spec.size
            assert np.concatenate(parts).tobytes() == update.read(spec.name, 0, spec.size).tobytes()
    assert outcomes == {"accepted", "refused"}


@pytest.mark.parametrize("encoding", ["fp32", "fp16", "bf16", "int8"])
def test_packed_updates(tmp_path, encoding):
    _, _, model = pack(tmp_path, TENSORS, encoding)
    check_updates(as_files(mutants((tmp_path / "packed").read_bytes()), tmp_path), model, encoding)


@pytest.mark.parametrize("encoding", ["fp32", "bf16", "int8", "sparse"])
def test_updates_in_safetensors_files(tmp_path, encoding):
    frozen.restore("update", "0.0-early", tmp_path)
    mutated = safetensors_mutants((tmp_path / f"{encoding}.update").read_bytes())
    check_updates(as_files(mutated, tmp_path), TensorFile(tmp_path / "before").layout, encoding)


def test_models_are_read_as_the_safetensors_package_reads_them(tmp_path):
    pack(tmp_path, TENSORS)
    for path in as_files(safetensors_mutants((tmp_path / "plain").read_bytes()), tmp_path):
        with suppress(RefusedError, safetensors.SafetensorError):
            ours = read_tensors(path)
            np.testing.assert_equal(ours, safetensors.numpy.load(path.read_bytes()))


def test_compressed_chunks():
    for data in mutants(zstandard.compress(bytes(CHUNK - 40) + normal(10).tobytes())):
        with suppress(RefusedError):
            assert len(chunk_data(pb.Chunk(data=data, compression="zstd"))) <= CHUNK


def test_envelopes_of_job_tokens():
    for envelope in mutants(sign(job_token(), KEY)):
        with suppress(RefusedError):
            read(envelope)
        with suppress(RefusedError):
            assert verify(envelope, KEY.public_key(), NOW, "north") == job_token()


def test_job_tokens_with_a_valid_signature():
    for text in mutants(json.loads(sign(job_token(), KEY))["token"].encode()):
        with suppress(RefusedError):
            token = verify(signed(text.decode(errors="replace")), KEY.public_key(), NOW, "north")
            assert token.site == "north"
            assert token.not_before <= NOW < token.expires


def test_an_empty_tensor_with_huge_axes_is_refused(tmp_path):
    header = json.dumps({"w": {"dtype": "F32", "shape": [0, 2**47, 2**47], "data_offsets": [0, 0]}}).encode()
    (tmp_path / "model").write_bytes(struct.pack("<Q", len(header)) + header)
    with pytest.raises(RefusedError, match="impossible shape"):
        read_tensors(tmp_path / "model")
