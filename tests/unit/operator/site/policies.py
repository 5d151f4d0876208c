"""Build SitePolicies that offer a dataset, and a fake gateway that records their events."""

from tests.unit.operator.site.conftest import VOLUME, policy

from fedward_protocol.datasets.inspection import Inspection

COUNTS = Inspection(cases=120, labelled=118, complete=115)


def sharing(share="statistics", min_cases=5):
    return policy(datasets=[{"name": "brats", "volume": VOLUME, "share": share}], privacy={"minCases": min_cases})


def offering(general=None, **terms):
    return policy(datasets=[{"name": "brats", "volume": VOLUME, **terms}], **general or {})


class Gateway:
    def __init__(self):
        self.events = []
        self.is_down = False

    async def send(self, event):
        if self.is_down:
            raise ConnectionError
        self.events.append(event)
