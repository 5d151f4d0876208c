"""Read from a trainer's message how many patients each of its metrics describes."""

from __future__ import annotations

from fedward_protocol.scores.described import fewest_described
from fedward_protocol.scores.known_metrics import is_overlap
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb


def described_by_metric(received: pb.Summaries) -> dict[str, int]:
    """Return the number of described patients for each metric of which it is known.

    A trainer before 0.9, as in a researcher's own image, does not count them. Its sums of a Dice still give a lower
    bound, which holds for the same region's distance too.
    """
    if received.group_sizes:
        return {name: each.patients for name, each in received.group_sizes.items()}
    moments = Summaries.read(received).moments
    overlaps = {name: fewest_described(each) for name, each in moments.items() if is_overlap(name)}
    distances = {}
    for name in moments.keys() - overlaps.keys():
        dice = name.replace("hd95", "dice", 1)
        if dice in overlaps:
            # Among Dice scores that are all 0, a single patient can have a real distance.
            distances[name] = overlaps[dice] if moments[dice].sum else 1
    return overlaps | distances
