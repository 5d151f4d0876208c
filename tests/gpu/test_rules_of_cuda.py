"""What CUDA refuses. The other tests mean something on a pretend card only if it refuses the same."""

import multiprocessing

import pytest

pytestmark = [pytest.mark.gpu, pytest.mark.torch, pytest.mark.usefixtures("cuda")]


def test_a_tensor_that_was_not_moved_is_refused():
    import torch

    moved = torch.arange(2, device="cuda")
    assert (2 * moved + 1).tolist() == [1, 3]
    with pytest.raises(RuntimeError, match="same device"):
        moved + torch.ones(2)
    with pytest.raises(RuntimeError, match="same device"):
        torch.ones(2)[moved]
    with pytest.raises(TypeError, match="numpy"):
        moved.numpy()


def test_a_generator_of_the_cpu_is_refused():
    import torch

    with pytest.raises(RuntimeError, match="generator"):
        torch.randn(2, device="cuda", generator=torch.Generator())


def test_a_fork_cannot_use_the_card():
    import torch

    def allocate():
        with pytest.raises(RuntimeError, match="forked"):
            torch.ones(1, device="cuda")

    torch.ones(1, device="cuda")
    fork = multiprocessing.get_context("fork").Process(target=allocate)
    fork.start()
    fork.join()
    assert fork.exitcode == 0
