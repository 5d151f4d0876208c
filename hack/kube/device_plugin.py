"""Simulated accelerators: a Kubernetes device plugin (v1beta1) without devices."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

messages, services = grpc.protos_and_services("hack/kube/device_plugin.proto")

_LOOK_S = 0.1
_REGISTER_S = 5.0
_LOCALHOST = ("grpc.default_authority", "localhost")
"""gRPC's default authority is the socket's path, which servers in Go refuse."""


class DevicePlugin(services.DevicePluginServicer):
    """Registers devices of one extended resource with a node's kubelet, again after each restart of it.

    Args:
        folder: the kubelet's `device-plugins`.
        resource: name of the extended resource.
        count: number of devices.
    """

    def __init__(self, folder: Path, resource: str, count: int) -> None:
        self._folder, self._resource = folder, resource
        self._healthy = {f"device-{number}": True for number in range(count)}
        self._changed = threading.Condition()
        self.allocations: list[tuple[str, ...]] = []
        """The allocated devices, one entry per container, in order."""
        self._server: grpc.Server | None = None
        # A thread, because the kubelet may restart at any time.
        self._following = threading.Thread(target=self._follow, daemon=True)
        self._stopped = threading.Event()

    def start(self) -> None:
        """Register with the kubelet once it runs."""
        self._following.start()

    def stop(self) -> None:
        """Stop, as when the plugin's pod is deleted; the kubelet then marks the devices as unhealthy."""
        self._stopped.set()
        self._following.join()
        self._close()

    def set_health(self, device_id: str, healthy: bool) -> None:
        """Set a device's health, and notify the kubelet."""
        with self._changed:
            self._healthy[device_id] = healthy
            self._changed.notify_all()

    def GetDevicePluginOptions(self, request: Any, context: grpc.ServicerContext) -> Any:  # noqa: N802
        """Return the default options."""
        return messages.DevicePluginOptions()

    def ListAndWatch(self, request: Any, context: grpc.ServicerContext) -> Iterator[Any]:  # noqa: N802
        """Yield the health of all devices whenever it changes."""
        context.add_callback(self._wake)
        reported: dict[str, bool] = {}
        while context.is_active():
            with self._changed:
                while context.is_active() and self._healthy == reported:
                    self._changed.wait()
                reported = dict(self._healthy)
            states = {each: "Healthy" if healthy else "Unhealthy" for each, healthy in reported.items()}
            yield messages.ListAndWatchResponse(
                devices=[messages.Device(ID=each, health=states[each]) for each in states]
            )

    def Allocate(self, request: Any, context: grpc.ServicerContext) -> Any:  # noqa: N802
        """Record the devices that the kubelet allocates to the containers of a pod."""
        self.allocations += [tuple(container.devices_ids) for container in request.container_requests]
        responses = [messages.ContainerAllocateResponse() for _ in request.container_requests]
        return messages.AllocateResponse(container_responses=responses)

    def _wake(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def _follow(self) -> None:
        known: tuple[int, int] | None = None
        while not self._stopped.wait(_LOOK_S):
            try:
                kubelet = (self._folder / "kubelet.sock").stat()
            except FileNotFoundError:
                continue
            found = kubelet.st_ino, kubelet.st_ctime_ns
            if found != known:
                # A kubelet deletes all sockets in the folder when it starts.
                self._close()
                self._serve()
                if self._register():
                    known = found

    def _serve(self) -> None:
        self._server = grpc.server(ThreadPoolExecutor(max_workers=4))
        services.add_DevicePluginServicer_to_server(self, self._server)
        self._server.add_insecure_port(f"unix:{self._folder / 'fedward.sock'}")
        self._server.start()

    def _register(self) -> bool:
        """Register; return False if no kubelet answers."""
        request = messages.RegisterRequest(version="v1beta1", endpoint="fedward.sock", resource_name=self._resource)
        with grpc.insecure_channel(f"unix:{self._folder / 'kubelet.sock'}", options=[_LOCALHOST]) as channel:
            try:
                services.RegistrationStub(channel).Register(request, timeout=_REGISTER_S)
            except grpc.RpcError as error:
                if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                    return False
                raise
        return True

    def _close(self) -> None:
        if self._server is not None:
            self._server.stop(None).wait()
            self._server = None
