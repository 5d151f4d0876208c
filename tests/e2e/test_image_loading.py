"""A node keeps the unpacked layers that a rebuilt image shares with the image it replaces."""

import pytest
from hack.kube.container_runtime import ContainerRuntime
from hack.kube.network import Namespace
from hack.kube.scratch_image import write_layers

pytestmark = pytest.mark.e2e


@pytest.fixture
def runtime(real_nodes, tmp_path):
    machine = Namespace("fw-images", "10.200.0.9", "10.219.0.0/16", "10.99.0.0/16")
    machine.make()
    made = ContainerRuntime(tmp_path, tmp_path / "store", machine)
    try:
        made.start()
        yield made
    finally:
        made.stop()
        machine.remove()


def test_a_rebuilt_image_reuses_unpacked_layers_and_leaves_no_old_ones(runtime, tmp_path):
    libraries = {f"library-{number}": b"unchanged" for number in range(12)}
    store = tmp_path / "store"
    unpacked = set()
    for build in range(8):
        code = f"build {build}".encode()
        runtime.load([write_layers(tmp_path / "image.tar", "localhost/rebuilt:1", libraries | {"code": code})])
        unpacked |= set(store.rglob("library-*"))
        assert len(unpacked) == len(libraries)
    runtime.load([])
    assert not list(store.rglob("code"))
