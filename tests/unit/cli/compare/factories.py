"""Build the datasets and plans of comparisons."""

from pathlib import Path

from tests.unit.imaging.datasets.sites import boxes, declare, noise, save

from fedward_cli.jobs.automatic import configure_job

EXAMPLE = Path(__file__).parents[4] / "examples/brain_tumours/variants.yaml"


def write_site(root, channels, patients=6):
    for number in range(patients):
        save(root / f"labelsTr/p{number}.nii.gz", boxes(0, 1))
        for index, channel in enumerate(channels):
            save(root / f"imagesTr/p{number}_{index:04}.nii.gz", noise(f"{root.name} {number} {channel}"))
    declare(root, channel_names=dict(enumerate(channels)), labels={"background": 0, "lesion": 1})


def plan_of(job):
    return configure_job(job, lambda _: None).plan()
