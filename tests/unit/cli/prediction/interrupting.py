"""Press Ctrl-C during a prediction."""

import pytest

from fedward_cli.prediction.log import Log
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.run import predict_with


class CtrlCAfterTwoScans(Log):
    def with_progress(self, cases, _device):
        yield from cases[:2]
        raise KeyboardInterrupt


def interrupt(model, scans, out):
    with pytest.raises(KeyboardInterrupt):
        predict_with(model, Options([scans], out, log=CtrlCAfterTwoScans(quiet=True)))
