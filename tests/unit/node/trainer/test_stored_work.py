"""A trainer repeats the stored work that its gateway would refuse."""

import numpy as np
import pytest
from tests.unit.node.factories import make_plan

from fedward_node.trainer.state import State
from fedward_protocol.files import digest_file
from fedward_protocol.plan import Training
from fedward_protocol.tensors import write_tensors
from fedward_protocol.wire import federation_pb2 as pb

MODEL = bytes(32)


def store_update(state, summaries=None):
    state.update_path(1).write_bytes(b"update")
    digest = digest_file(state.update_path(1)).digest
    state.store_update(pb.UpdateHeader(round=1, model_digest=MODEL, digest=digest, report={"summaries": summaries}))


@pytest.mark.parametrize(("min_cases", "sizes", "is_kept"), [(5, {}, False), (0, {}, True), (5, {"dice": {}}, True)])
def test_scores_without_group_sizes_are_computed_again_if_min_cases_applies(tmp_path, min_cases, sizes, is_kept):
    state = State(tmp_path, make_plan(), min_cases)
    summaries = pb.Summaries(moments={"dice": {"cases": 9}}, group_sizes=sizes)
    state.store_evaluation(pb.Evaluation(model_digest=MODEL, summaries=summaries))
    store_update(state, summaries)

    assert (state.evaluation(MODEL) is not None) == is_kept
    assert (state.update(1, MODEL) is not None) == is_kept


@pytest.mark.parametrize(("length", "value", "is_kept"), [(468, 1, True), (27_264, 0, True), (27_264, 1, False)])
def test_only_an_update_that_may_hold_a_covariance_is_trained_again(tmp_path, length, value, is_kept):
    training = Training(prediction_checks=True, coarse_profile=length == 468 or None)
    state = State(tmp_path, make_plan().model_copy(update={"training": training}))
    write_tensors(state.model_path(MODEL), {"scan_profile": np.zeros(length)})
    written = write_tensors(state.update_path(1), {"scan_profile": np.full(length, float(value))})
    state.store_update(pb.UpdateHeader(round=1, model_digest=MODEL, digest=written.digest))

    assert (state.update(1, MODEL) is not None) == is_kept
