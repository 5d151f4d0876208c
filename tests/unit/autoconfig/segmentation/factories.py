"""Build the statistics of sites with lesions, and quick plans from them."""

from tests.unit.autoconfig.factories import plan_for, site

from fedward_protocol.datasets.statistics import LabelStatistics


def lesion(name="lesion", value=1, **changes):
    usual = {"cases": 40, "one_piece": True, "thickness": 40, "two_sided_axes": (0, 1, 2)}
    return LabelStatistics(name=name, value=value, **usual | changes)


THICK = site((256, 256, 24), (0.9, 0.9, 5), labels=[lesion()])
PICTURES = site((600, 400), labels=[lesion(thickness=90)])


def quick(*sites, **given):
    return plan_for(*sites, effort="quick", **given)
