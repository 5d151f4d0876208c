"""Draw random updates, and encode them."""

import numpy as np

from fedward_protocol.encodings.updates import largest_update_nbytes, open_update, write_update
from fedward_protocol.files import digest_file
from fedward_protocol.tensors import TensorFile, write_tensors


def normal(size, share=1.0, seed=0):
    drawn = np.random.default_rng(seed)
    return np.where(drawn.random(size) < share, drawn.standard_normal(size, np.float32), np.float32(0))


def pack(folder, tensors, encoding="fp32"):
    """Return the opened update, its length, and the model's layout."""
    write_tensors(folder / "plain", tensors)
    plain = TensorFile(folder / "plain")
    (folder / "packed").unlink(missing_ok=True)
    with (folder / "packed").open("wb") as file:
        written = write_update(file, plain, plain.layout, encoding, packs=True)
    assert written == digest_file(folder / "packed")
    assert written.nbytes <= largest_update_nbytes(plain.layout, encoding)
    return open_update(folder / "packed", plain.layout, encoding), written.nbytes, plain.layout
