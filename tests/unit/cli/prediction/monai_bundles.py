"""Run an exported bundle with MONAI alone."""

import ignite  # noqa: F401 - or a `fedward predict` in this process could hide it from MONAI


def plain_monai(bundle, files):
    from monai.bundle import run

    config = bundle / "configs/inference.json"
    assert "fedward" not in config.read_text()
    run(config_file=str(config), logging_file=False, bundle_root=str(bundle), cases=[list(map(str, files))])
    (written,) = (bundle / "eval").rglob("*.nii.gz")
    return written
