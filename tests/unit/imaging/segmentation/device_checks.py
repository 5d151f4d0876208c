"""Define the tests of loading, scoring and saving that run on both a CPU and a GPU."""

import multiprocessing
import resource
import shutil
from types import SimpleNamespace

import pytest
from tests.unit.imaging.segmentation.factories import a_plan, constant_network, two_organs, write_dataset

MARKS = [pytest.mark.torch, pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")]


def cases_in(folder, plan):
    from fedward_imaging.segmentation.cases import load_cases

    cases = load_cases([write_dataset(folder, two_organs(), cases=4)], plan, 1, folder)
    return [*cases.training, *cases.validation]


class DeviceChecks:
    @pytest.mark.parametrize("shared_memory", ["ample", "small", "filling up"])
    @pytest.mark.linux
    def test_all_batches_arrive_whatever_the_shared_memory(self, shared_memory, device, tmp_path, monkeypatch):
        import torch

        from fedward_imaging.segmentation.loading import load_batches

        plan = a_plan(batchSize=1)
        first, second, *_ = cases_in(tmp_path, plan)
        loaded_here = []

        def later():
            loaded_here.append(True)
            if shared_memory == "filling up" and multiprocessing.parent_process():
                resource.setrlimit(resource.RLIMIT_FSIZE, (1000, 1000))  # also applies to the files of /dev/shm
            return second()

        def load(workers):
            loaded_here.clear()
            batches = [[(0, 1)], [(0, 2)], [(1, 3)], [(0, 4)]]
            return [list(crops) for crops in load_batches([first, later], batches, plan, device, workers, [])]

        if shared_memory == "small":
            usage = shutil.disk_usage(tmp_path)._replace(free=1000)
            monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        torch.testing.assert_close(load(0), load(2), rtol=0, atol=0)
        assert bool(loaded_here) == (shared_memory != "ample")

    def test_scores_and_votes_do_not_depend_on_the_threads(self, device, tmp_path):
        import torch

        from fedward_imaging.segmentation.ballot import Ballot
        from fedward_imaging.segmentation.validation import score_cases
        from fedward_protocol.tensors import LARGEST_COMPONENT_VOTES

        plan = a_plan(largestComponent=["spleen"], amp=False)
        cases = cases_in(tmp_path, plan)
        background = float(cases[0]()["image"].median())
        network = constant_network(-background, -background - 0.5)  # the first region follows each case's noise
        network.weight.data.fill_(1)
        network.register_buffer(LARGEST_COMPONENT_VOTES, torch.zeros(1))
        task = SimpleNamespace(stopped=False, progress=lambda *_, **__: None)
        names = [("a", "anna"), ("b", "anna"), ("c", "carl"), ("d", "dora")]

        def score(threads, min_cases=3):
            ballot = Ballot(plan, 3, min_cases)
            scores = score_cases(network.to(device), cases, names, plan, task, ballot=ballot, threads=threads)
            return scores.single.to_json(), ballot.gains, ballot.votes()

        assert score(0) == score(3) == score(None)
        assert score(3)[-1] != [0]
        assert score(3, min_cases=4)[-1] == [0], "four cases are only three patients"

    def test_the_final_validation_predicts_only_the_cases_outside_the_sample(self, device, tmp_path):
        from fedward_imaging.segmentation.validation import score_cases

        plan = a_plan(amp=False)
        cases = cases_in(tmp_path, plan)
        background = float(cases[0]()["image"].median())
        network = constant_network(-background, -background - 0.5).to(device)
        network.weight.data.fill_(1)
        passes = []
        network.register_forward_hook(lambda *_: passes.append(1))
        task = SimpleNamespace(stopped=False, progress=lambda *_, **__: None)
        names = [(name, name) for name in "abcd"]
        expected = score_cases(network, cases, names, plan, task)
        of_one_validation = len(passes)

        known = {}
        score_cases(network, cases[1::2], names[1::2], plan, task, known=known)
        scores = score_cases(network, cases, names, plan, task, known=known)

        assert scores.single.to_json() == expected.single.to_json()
        assert len(passes) == 2 * of_one_validation > 0

    def test_a_checkpoint_has_the_state_of_its_moment_and_a_tied_tensor_once(self, device, tmp_path):
        import torch

        from fedward_imaging.training.checkpoint import Checkpoint

        weight = torch.ones(100_000, device=device)
        checkpoint = Checkpoint(tmp_path / "round.pt", "key")
        checkpoint.save_in_background(steps=3, network={"own": weight, "tied": weight.detach()})
        weight.zero_()
        checkpoint.wait()
        for state in (checkpoint.state, Checkpoint(tmp_path / "round.pt", "key").state):
            assert state["steps"] == 3
            assert all(each.is_cpu and each.all() for each in state["network"].values())
        assert (tmp_path / "round.pt").stat().st_size < 1.5 * weight.nbytes
