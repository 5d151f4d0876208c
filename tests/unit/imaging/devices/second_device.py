"""A device that is not the CPU, on a machine that has only a CPU.

Its tensors call themselves "meta" tensors and keep their values in main memory. As with CUDA, an operation fails if
it mixes them with CPU tensors of more than one value, and so does `.numpy()`.
"""

import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map_only

DEVICE = torch.device("meta")
_ATEN = torch.ops.aten
_TRANSFERS = {_ATEN.copy_, _ATEN._to_copy}
_INDEXING = {_ATEN.index, _ATEN.index_put_, _ATEN.index_put}


class DeviceTensor(torch.Tensor):
    __torch_function__ = torch._C._disabled_torch_function_impl

    @staticmethod
    def __new__(cls, host):
        layout = {"strides": host.stride(), "storage_offset": host.storage_offset()}
        with torch.inference_mode(host.is_inference()):
            tensor = cls._make_wrapper_subclass(cls, host.shape, dtype=host.dtype, device=DEVICE, **layout)
        tensor.host = host
        return tensor

    @classmethod
    def __torch_dispatch__(cls, operation, _types, arguments=(), options=None):
        return _on_host(operation, arguments, options or {})

    def tolist(self):
        return self.host.tolist()

    def new_tensor(self, values):
        return self.host.new_tensor(values).to(DEVICE)


class SecondDevice(TorchDispatchMode):
    """While this is entered, tensors can be created on `DEVICE` and moved to it."""

    def __torch_dispatch__(self, operation, _types, arguments=(), options=None):
        if operation.overloadpacket is _ATEN.to:  # inference mode passes it on undivided
            with self:
                return operation.decompose(*arguments, **(options or {}))
        return _on_host(operation, arguments, options or {})


def _on_host(operation, arguments, options):
    tensors = [each for each in tree_leaves((arguments, options)) if torch.is_tensor(each)]
    is_on_device = any(isinstance(each, DeviceTensor) for each in tensors)
    is_mixed = is_on_device and any(each.ndim and not isinstance(each, DeviceTensor) for each in tensors)
    takes_cpu_indices = operation.overloadpacket in _INDEXING and isinstance(arguments[0], DeviceTensor)
    if is_mixed and operation.overloadpacket not in _TRANSFERS and not takes_cpu_indices:
        raise RuntimeError(f"{operation} got tensors on two devices")
    if options.get("device") is not None:
        is_on_device = torch.device(options["device"]) == DEVICE
        options = options | {"device": "cpu"}
    hosts, options = tree_map_only(DeviceTensor, lambda each: each.host, (arguments, options))
    result = operation(*hosts, **options)
    if operation._schema.is_mutable and hosts and result is hosts[0]:
        return arguments[0]
    return tree_map_only(torch.Tensor, DeviceTensor, result) if is_on_device else result
