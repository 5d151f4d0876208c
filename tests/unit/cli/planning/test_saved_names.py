"""No patient's name gets into a saved job."""

from tests.unit.imaging.datasets.sites import NAMES, boxes, declare, noise, save

from fedward_cli.jobs.loading import load_job


def test_a_label_that_only_one_patient_has_is_left_out_with_a_warning(tmp_path, command):
    site = tmp_path / "north"
    for name in NAMES:
        save(site / name / "mr.nii.gz", noise(name))
        save(site / name / "masks/liver.nii.gz", boxes(1, 0))
    save(site / NAMES[0] / "masks/Erika Mustermann.nii.gz", boxes(0, 1))
    declare(site, missingMasks="empty")

    output = command("run", f"--site=north={site}", "--save", tmp_path / "job.yaml")

    assert "mustermann" not in (tmp_path / "job.yaml").read_text().lower()
    assert list(load_job(tmp_path / "job.yaml").plan().data.regions) == ["liver"]
    assert "LabelNameWithheld" in output.out + output.err
