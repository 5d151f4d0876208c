"""Write datasets whose masks mark the lesions to classify."""

import json

import nibabel
import numpy as np

LABELS = {"background": 0, "organ": 1, "Tumor": 2}


def lesion_at(corner, shape=(32, 32, 32), seed=0):
    """Return a scan and its mask. The 18 voxels from `corner` on are always the same, and have a tumour inside."""
    image = np.random.default_rng(seed).integers(0, 900, shape, np.int16)
    mask = np.zeros(shape, np.uint8)
    block = tuple(slice(start, start + 18) for start in corner)
    image[block] = np.random.default_rng(0).integers(0, 100, (18, 18, 18))
    mask[block][:14] = 1
    mask[block][6:12, 7:11, 8:10] = 2
    image[mask == 2] += 500
    return image, mask


def write_site(root, cases):
    for name, arrays in cases.items():
        for folder, values in zip(("scans", "masks"), arrays, strict=True):
            (root / folder).mkdir(parents=True, exist_ok=True)
            if values is not None:
                nibabel.save(nibabel.Nifti1Image(values, np.diag([-1.0, 1, 1, 1])), root / folder / f"{name}.nii")
    rows = [f"scans/{name}.nii,{name},benign" for name in cases]
    (root / "labels.csv").write_text("\n".join(["image,patient,diagnosis", *rows]))
    (root / "dataset.json").write_text(json.dumps({"labels": LABELS, "channel_names": {"0": "image"}}))
    return root


def odd_cases():
    """Return four cases that show the same largest lesion, and two that have none."""
    cases = {name: lesion_at((2, 3, 4), seed=seed) for seed, name in enumerate(["plain", "two", "speck", "healthy"])}
    cases["two"][1][26:29, 26:29, 26:29] = 2
    cases["speck"][1][30, 30, 30] = 2
    cases["healthy"][1].clip(max=1, out=cases["healthy"][1])
    cases["shifted"] = lesion_at((41, 20, 1), shape=(64, 48, 24))
    cases["undrawn"] = (lesion_at((0, 0, 0), seed=9)[0], None)
    return cases
