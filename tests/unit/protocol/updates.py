"""Write a site's update to a file."""

from fedward_protocol.files import replacing
from fedward_protocol.tensors import write_update


def encode_update(path, source, model, encoding):
    """Write an update of the layout `model` as a safetensors file, and return its digest."""
    with replacing(path) as file:
        return write_update(file, source, model, encoding)
