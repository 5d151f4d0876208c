"""A broken link is no reason to doubt a site's identity."""

from tests.unit.server.aggregator_bench import Bench, ManualClock, SiteClient


async def test_an_upload_that_ends_before_its_header_is_not_refused(tmp_path):
    bench = Bench(tmp_path, ManualClock())
    async with bench.running(), SiteClient(bench) as site:
        assert [reply async for reply in site.stub.SubmitUpdate(iter(()))] == []
