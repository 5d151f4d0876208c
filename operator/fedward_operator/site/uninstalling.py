"""Delete what would go on reading or holding scans after `helm uninstall`, with no operator left to end it."""

from __future__ import annotations

from fedward_operator.kube.client import Client
from fedward_operator.pods import view_job
from fedward_operator.site.cache import WATCHED


async def clean_up(client: Client, namespace: str) -> None:
    """Stop a site's trainers, inspections and checks, and delete the claims with the inspections' thumbnails.

    Ended trainers and the trainers' claims stay, so that a site that is installed again resumes its jobs.
    """
    for name in ("trainers", "inspections", "device_checks", "record_claims"):
        kind, selector = WATCHED[name]
        async for items, _ in client.pages(kind, namespace, selector):
            for item in items:
                if name != "trainers" or not view_job(item).ended:
                    await client.delete(kind, namespace, item["metadata"]["name"], item["metadata"]["uid"])
