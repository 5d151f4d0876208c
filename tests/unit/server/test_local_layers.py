"""What a site needs from the hub to tell lost local layers from a late start."""

from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_protocol.plan import Model
from fedward_server.messages import instruction_for


def test_an_instruction_has_the_last_round_that_the_site_contributed_to():
    job = SimulatedJob(sites=("east", "north", "south")).start()
    for sites in (("east", "north"), ("east",)):
        for site in sites:
            job.submit(site)
        job.close()
    job.plan = job.plan.model_copy(update={"model": Model(local=("head.*",))})
    job.restart()
    assert [instruction_for(job.state, site).train.contributed_round for site in job.plan.sites] == [2, 1, 0]
