"""Each site's share of a round in training, in transfer and idle. Every round here takes 100 seconds."""

import pytest
from tests.unit.server.aggregator_bench import update_arrived
from tests.unit.server.metrics.simulated_job import SimulatedJob, release

from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events

SITES = ("east", "north", "south")
Step = pb.SumStep


class Round:
    """The first round of a job. Times are seconds since it opened."""

    def __init__(self, *, is_secure=False, external=()):
        self.job = SimulatedJob(SITES, external=external, is_secure=is_secure).start()
        self.opened = self.job.now

    def at(self, seconds, kind, **fields):
        self.job.take(kind(at=self.opened + seconds, **fields))

    def arrive(self, seconds, site, **reported):
        """Unless `reported` differs, the site has fetched for 1 s, validated for 2, trained for 30 and sent for 4."""
        self.job.take(update_arrived(site, at=self.opened + seconds, round=self.job.state.round, **reported))

    def agree(self, seconds, members, late=0):
        """Begin a sum, and exchange its keys and shares at once. The last member posts its keys `late`."""
        self.at(seconds, events.SumBegun, roster=events.Roster(members=members))
        for site in members[:-1]:
            self.at(seconds, events.SumPosted, site=site, step=Step.KEYS, data=b"")
        self.at(seconds + late, events.SumPosted, site=members[-1], step=Step.KEYS, data=b"")
        for site in members:
            self.at(seconds + late, events.SumPosted, site=site, step=Step.SHARES, data=b"")

    def end(self, seconds=100):
        """Make the model, and return each site's percentages."""
        self.job.now = self.opened + seconds - 2
        self.job.close()
        self.opened = self.job.now
        return self.percentages()

    def percentages(self):
        found = {}
        for sample in self.job.families()["fedward_aggregator_site_round_share_ratio"].samples:
            found.setdefault(sample.labels["site"], {})[sample.labels["activity"]] = round(100 * sample.value, 6)
        return found


def shares(training, transfer, idle, unaccounted=0):
    return {"training": training, "transfer": transfer, "idle": idle, "unaccounted": unaccounted}


def test_nothing_is_stated_before_a_round_has_ended():
    round_ = Round()
    round_.arrive(37, "east")
    assert round_.percentages() == {}
    assert round_.job.sample("last_round_seconds") is None


def test_a_plain_site_is_idle_from_its_update_to_the_next_model():
    round_ = Round()
    round_.arrive(37, "east")
    round_.arrive(60, "north", release=release(filter_seconds=3))
    round_.arrive(97, "south", train_seconds=90)
    assert round_.end() == {"east": shares(32, 5, 63), "north": shares(32, 8, 40, 20), "south": shares(92, 5, 3)}
    assert round_.job.sample("last_round_seconds") == 100


def test_with_secure_aggregation_the_wait_before_the_upload_is_idle_also_across_a_restart():
    round_ = Round(is_secure=True)
    round_.at(33, events.UpdateReady, site="east")
    round_.job.restart()
    round_.at(33, events.UpdateReady, site="north")
    round_.at(83, events.UpdateReady, site="south")
    round_.agree(83, SITES)
    round_.arrive(87, "east")
    round_.arrive(87, "south", train_seconds=80)
    round_.arrive(97, "north", submit_seconds=14)
    expected = {"east": shares(32, 5, 63), "north": shares(32, 15, 53), "south": shares(82, 5, 13)}
    assert round_.end() == expected
    round_.job.restart()
    assert round_.percentages() == expected


def test_a_site_that_holds_up_the_exchange_of_keys_is_not_idle_meanwhile():
    round_ = Round(is_secure=True)
    for site in SITES:
        round_.at(33, events.UpdateReady, site=site)
    round_.agree(33, SITES, late=60)
    for site in SITES:
        round_.arrive(97, site)
    assert round_.end() == {"east": shares(32, 5, 63), "north": shares(32, 5, 63), "south": shares(32, 5, 3, 60)}


def test_the_wait_for_a_sum_that_was_void_stays_idle():
    round_ = Round(is_secure=True)
    round_.at(33, events.UpdateReady, site="east")
    round_.at(33, events.UpdateReady, site="north")
    round_.at(43, events.UpdateReady, site="south")
    round_.agree(43, SITES)
    round_.arrive(47, "east")
    round_.at(90, events.SumVoided, round=1, missing=("south",))
    round_.at(91, events.UpdateReady, site="east")
    round_.at(91, events.UpdateReady, site="north")
    round_.agree(91, ("east", "north"))
    round_.arrive(95, "east")
    round_.arrive(95, "north")
    assert round_.end()["east"] == shares(32, 5, idle=10 + 43 + 5, unaccounted=5)


def test_an_absent_site_does_not_keep_the_shares_of_an_earlier_round_and_an_external_one_has_none():
    round_ = Round(external=("south",))
    round_.arrive(37, "east")
    round_.arrive(37, "north")
    round_.end()
    round_.arrive(37, "east")
    assert round_.end() == {"east": shares(32, 5, 63), "north": {"unaccounted": 100}}
    assert [round_.job.sample("site_in_last_round", site=site) for site in SITES] == [1, 0, None]


@pytest.mark.parametrize("train_seconds", [0, -1, float("nan"), float("inf"), 38])
def test_training_whose_duration_is_withheld_or_impossible_is_unknown(train_seconds):
    round_ = Round()
    round_.arrive(37, "east", train_seconds=train_seconds, evaluate_seconds=0)
    assert round_.end()["east"] == {"transfer": 5, "idle": 63, "unaccounted": 32}


def test_a_round_that_is_opened_again_counts_neither_the_work_nor_the_wait_before():
    round_ = Round()
    round_.arrive(37, "east")
    round_.at(500, events.AttemptStarted, attempt=2, plan=round_.job.plan.digest())
    round_.arrive(531, "east")  # its stored update, with the report of 37 seconds
    assert round_.end(600)["east"] == {"idle": 69, "unaccounted": 31}


def test_no_site_is_idle_while_it_repeats_a_round_whose_sum_could_not_be_unmasked():
    round_ = Round(is_secure=True)
    for site in SITES:
        round_.at(33, events.UpdateReady, site=site)
    round_.agree(33, SITES)
    for site in SITES:
        round_.arrive(37, site)
    round_.at(37, events.RoundClosed, round=1, counted=dict.fromkeys(SITES, b""), missing=(), why="")
    for site in SITES:
        round_.at(38, events.SumPosted, site=site, step=Step.REVEAL, data=b"")
    round_.at(39, events.JobFailed, reason=Reason.SECURE_AGGREGATION_FAILED, message="")
    round_.at(500, events.AttemptStarted, attempt=2, plan=round_.job.plan.digest())
    for site in SITES:
        round_.at(533, events.UpdateReady, site=site)
    round_.agree(533, SITES)
    for site in SITES:
        round_.arrive(537, site)
    assert round_.end(600)["east"] == shares(32, 5, 63)
