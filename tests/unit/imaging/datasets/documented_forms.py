"""One small dataset for each form that the manual shows."""

import io
import json
from dataclasses import dataclass, field, replace

import nibabel as nib
import nrrd
import numpy as np
import openpyxl
from PIL import Image

NUMBERS = [f"{number:04}" for number in range(1, 11)]
PATIENTS = [f"P{number:02}" for number in range(1, 7)]
EYES = [f"{patient}_{side}" for patient in PATIENTS for side in ("left", "right")]
SPLIT_FOLDERS = ["train"] * 6 + ["val"] * 2 + ["test"] * 2
DIAGNOSES = ["benign", "malignant"] * 5
ANSWERS = ["no", "yes"] * 5


@dataclass(frozen=True)
class Form:
    """The paths of a dataset's images, the content of its other files, and the targets with which it is opened."""

    scans: list
    masks: list = field(default_factory=list)
    files: dict = field(default_factory=dict)
    targets: dict | None = None

    def beside(self, name, content):
        return replace(self, files={**self.files, name: content})

    def declaring(self, **fields):
        return self.beside("dataset.json", {**self.files.get("dataset.json", {}), **fields})

    def write(self, root):
        random = np.random.default_rng(0)
        for path in self.scans:
            _save(root / path, random.integers(0, 200, (16, 16, 4), np.uint8))
        for path in self.masks:
            mask = np.zeros((16, 16, 4), np.uint8)
            row, column = random.integers(1, 8, 2)
            mask[row : row + 6, column : column + 6] = 255 if path.endswith(".png") else 1
            _save(root / path, mask)
        for path, content in self.files.items():
            if isinstance(content, dict | list):
                content = json.dumps(content)
            (root / path).write_bytes(content.encode() if isinstance(content, str) else content)
        return root


def _save(path, voxels):
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.suffix == ".png":
        Image.fromarray(voxels[..., 0]).save(path)
    elif path.suffix == ".nrrd":
        header = {"space": "left-posterior-superior", "space directions": np.eye(3), "space origin": np.zeros(3)}
        if path.name.endswith(".seg.nrrd"):
            header |= {"Segment0_Name": "liver", "Segment0_ID": "a", "Segment0_LabelValue": "1", "Segment0_Layer": "0"}
        nrrd.write(str(path), voxels, header)
    else:
        nib.save(nib.Nifti1Image(voxels, np.eye(4)), path)


def _paths(pattern, names, parts=("",)):
    return [pattern.format(name, part) for name in names for part in parts]


def _lines(names):
    return "".join(f"{name}\n" for name in names)


def _table(header, rows, separator=","):
    return _lines(separator.join(map(str, row)) for row in [header.split(","), *rows])


def _workbook(**sheets):
    book = openpyxl.Workbook()
    book.remove(book.active)
    for title, rows in sheets.items():
        sheet = book.create_sheet(title)
        for row in rows:
            sheet.append(row)
    content = io.BytesIO()
    book.save(content)
    return content.getvalue()


PAIRS = Form(_paths("images/{}.png", NUMBERS), _paths("masks/{}.png", NUMBERS))


def _standard_layouts():
    nnunet = Form(_paths("imagesTr/{}_000{}.nii.gz", PATIENTS, "01"), _paths("labelsTr/{}.nii.gz", PATIENTS))
    nnunet = nnunet.declaring(channel_names={"0": "T2", "1": "ADC"}, labels={"background": 0, "tumour": 1})
    yield "pairs", PAIRS
    yield "mask-suffix", Form(_paths("{}.png", NUMBERS), _paths("{}_mask.png", NUMBERS))
    yield "mask-suffix-folders", replace(PAIRS, masks=_paths("masks/{}_mask.png", NUMBERS))
    yield "nnunet", nnunet
    yield "nnunet-missing-channel", replace(nnunet, scans=nnunet.scans[:-1])

    tested = ["imagesTs/T1_0000.nii.gz", "imagesTs/T1_0001.nii.gz"]
    yield "nnunet-labelsTs", replace(nnunet, scans=nnunet.scans + tested, masks=[*nnunet.masks, "labelsTs/T1.nii.gz"])

    folds = [{"train": PATIENTS[2:], "val": PATIENTS[:2]}, {"train": PATIENTS[:2] + PATIENTS[4:], "val": PATIENTS[2:4]}]
    yield "nnunet-folds", nnunet.declaring(validationFold=1).beside("splits_final.json", folds)

    decathlon = Form(_paths("imagesTr/{}.nii.gz", PATIENTS), nnunet.masks)
    training = [{"image": f"./imagesTr/{name}.nii.gz", "label": f"./labelsTr/{name}.nii.gz"} for name in PATIENTS]
    labels = {"0": "background", "1": "liver"}
    yield "decathlon", decathlon.declaring(modality={"0": "CT"}, labels=labels, training=training)

    scans = _paths("{0}/{0}_{1}.nii.gz", PATIENTS, ("t1ce", "t1", "t2", "flair"))
    yield "brats2021", Form(scans, _paths("{0}/{0}_seg.nii.gz", PATIENTS))
    scans = _paths("{0}/{0}-{1}.nii.gz", PATIENTS, ("t1c", "t1n", "t2w", "t2f"))
    yield "brats2023", Form(scans, _paths("{0}/{0}-seg.nii.gz", PATIENTS))

    organs = Form(_paths("s{}/ct.nii.gz", NUMBERS), _paths("s{}/segmentations/{}.nii.gz", NUMBERS, ("liver", "spleen")))
    meta = _table("image_id,age,split", zip(_paths("s{}", NUMBERS), range(50, 60), SPLIT_FOLDERS, strict=True), ";")
    yield "totalsegmentator", organs
    yield "totalsegmentator-meta", organs.beside("meta.csv", meta)
    yield "slicer", Form(_paths("{}.nrrd", PATIENTS), _paths("{}.seg.nrrd", PATIENTS))

    masks = _paths("derivatives/labels/sub-{0}/anat/sub-{0}_T1w_seg.nii.gz", NUMBERS)
    yield "bids", Form(_paths("sub-{0}/anat/sub-{0}_T1w.nii.gz", NUMBERS), masks)


def _described_layouts():
    visits = ("baseline", "later")
    scans = _paths("export/{}_{}.nii.gz", _paths("{}/{}", PATIENTS, visits), ("t1", "t2"))
    export = Form(scans, _paths("final/{}-{}/a.nii.gz", PATIENTS, visits))
    scan_path = "export/{patient}/{case}_{channel}.nii.gz"
    yield "patterns", export.declaring(scanPath=scan_path, maskPath="final/{patient}-{case}/*.nii.gz")

    masks = _paths("{}/{}.nii.gz", PATIENTS, ("organ", "tumour_1", "tumour_2"))
    pet = Form(_paths("{}/{}.nii.gz", PATIENTS, ("ct", "suv")), masks)
    pet = pet.declaring(scanPath={"CT": "{case}/ct.nii.gz", "PET": "{case}/suv.nii.gz"})
    mask_paths = {"liver": "{case}/organ.nii.gz", "lesion": "{case}/tumour_*.nii.gz"}
    yield "patterns-by-channel", pet.declaring(maskPath=mask_paths)

    drawn = Form(_paths("scans/a{}f.png", NUMBERS), _paths("drawn/{}.png", range(10)))
    rows = [(scan, f"drawn/{9 - at}.png", f"P{at // 2}") for at, scan in enumerate(drawn.scans)]
    yield "case-table", drawn.declaring(caseTable="cases.csv").beside("cases.csv", _table("image,mask,patient", rows))
    yield "set-aside", PAIRS.declaring(setAside=["0003"])
    yield "healthy", replace(PAIRS, masks=PAIRS.masks[:7]).declaring(missingMasks="empty")


def _patients():
    rows = [(scan, f"P{at // 2}") for at, scan in enumerate(PAIRS.scans)]
    yield "patients-table", PAIRS.beside("labels.csv", _table("image,patient", rows))

    eyes = Form(_paths("images/{}.png", EYES), _paths("masks/{}.png", EYES))
    yield "patient-pattern", eyes.declaring(patientPattern="^(P[0-9]+)")
    yield "patients-map", PAIRS.declaring(patients={"0001": "A", "0002": "A"})

    nested = Form(_paths("{0}/images/{0}_{1}.png", PATIENTS, "12"), _paths("{0}/masks/{0}_{1}.png", PATIENTS, "12"))
    yield "patient-folder", nested.declaring(patientFolder=1)
    yield "one-case", PAIRS.declaring(oneCasePerPatient=True)


def _splits():
    scans = [f"{folder}/{path}" for folder, path in zip(SPLIT_FOLDERS, PAIRS.scans, strict=True)]
    yield "split-folders", Form(scans, [path.replace("images", "masks") for path in scans])

    lists = {"training": NUMBERS[:5], "validation": NUMBERS[5:7], "test": NUMBERS[7:9]}
    yield "split-json", PAIRS.beside("split.json", lists)
    yield "split-fields", PAIRS.declaring(validation=NUMBERS[:2], test=NUMBERS[2:4])

    files = _paths("{}.png", NUMBERS)
    lists = {"train_val_list.txt": _lines(files[:8]), "test_list.txt": _lines(files[8:])}
    yield "split-lists", replace(PAIRS, files=lists)
    lists = {"train.csv": _lines(["image", *NUMBERS[:7]]), "valid.csv": _lines(["image", *NUMBERS[7:]])}
    yield "split-csv-lists", replace(PAIRS, files=lists)

    records = [{"image": scan, "label": mask} for scan, mask in zip(PAIRS.scans, PAIRS.masks, strict=True)]
    yield "split-monai", PAIRS.beside("dataset_0.json", {"training": records[:7], "validation": records[7:]})

    rows = [[name] for name in NUMBERS]
    yield "split-sheets", PAIRS.beside("split.xlsx", _workbook(train=rows[:7], test=rows[7:]))
    yield "split-headings", PAIRS.beside("split.txt", _lines(["# train", *NUMBERS[:7], "# test", *NUMBERS[7:]]))

    tested = PAIRS.beside("test.txt", _lines(NUMBERS[:3]))
    yield "split-ignored", tested.declaring(splitFrom="none")
    yield "split-chosen", tested.declaring(splitFrom=["test.txt"]).beside("val.txt", _lines(NUMBERS[3:5]))


def _class_tables():
    scans = Form(_paths("scans/{}.png", NUMBERS), targets={"diagnosis": ()})
    header = "image,patient,diagnosis,grade"
    rows = [(scan, f"P{at // 2}", DIAGNOSES[at], 3 if at % 2 else "") for at, scan in enumerate(scans.scans)]
    graded = replace(scans, targets={"diagnosis": (), "grade": ()})
    yield "classes-csv", graded.beside("labels.csv", _table(header, rows))
    yield "classes-tsv", scans.beside("metadata.tsv", _table(header, rows, "\t"))
    yield "classes-xlsx", scans.beside("labels.xlsx", _workbook(data=[header.split(","), *rows]))

    halves = scans.beside("a.csv", _table(header, rows[:5])).beside("b.csv", _table(header, rows[5:]))
    yield "two-tables", halves.declaring(labelTable=["a.csv", "b.csv"])

    table = _table("image,diagnosis,split", zip(scans.scans, DIAGNOSES, SPLIT_FOLDERS, strict=True))
    yield "classes-split-column", scans.beside("labels.csv", table)

    table = _table("slide_id,diagnosis", zip(NUMBERS, DIAGNOSES, strict=True))
    yield "scan-column", scans.beside("labels.csv", table).declaring(scanColumn="slide_id")

    tiles = replace(scans, scans=_paths("{}/{}.png", PATIENTS, "01"))
    yield "tiles", tiles.beside("labels.csv", _table("patient,diagnosis", zip(PATIENTS, DIAGNOSES, strict=False)))

    rows = [(name, *(int(at % 3 == column) for column in range(3))) for at, name in enumerate(NUMBERS)]
    one_hot = replace(scans, targets={"diagnosis": ("MEL", "NV", "BCC")})
    yield "one-hot", one_hot.beside("labels.csv", _table("image,MEL,NV,BCC", rows))

    rows = [(name, ("Effusion|Mass", "Mass", "Effusion")[at % 3]) for at, name in enumerate(NUMBERS)]
    yield "findings", replace(scans, targets={"Effusion": ()}).beside("labels.csv", _table("image,findings", rows))

    rows = [(name, ("", "-1", "1")[at % 3], ("1", "", "-1")[at % 3]) for at, name in enumerate(NUMBERS)]
    chexpert = replace(scans, targets={"Edema": (), "Mass": ()}).beside("labels.csv", _table("image,Edema,Mass", rows))
    yield "cell-values", chexpert.declaring(cellValues={"": "0", "-1": None, "Edema": {"-1": "1"}})


def _selecting(column, cells, pattern, parts):
    """Return a form with a row for each patient and cell. The last row is missing."""
    rows = []
    for number, patient in enumerate(PATIENTS):
        rows += [(patient, cell, ANSWERS[number + at]) for at, cell in enumerate(cells)]
    table = _table(f"patient,{column},glaucoma", rows[:-1])
    return Form(_paths(pattern, PATIENTS, parts), files={"labels.csv": table}, targets={"glaucoma": ()})


def _selecting_columns():
    yield "sides", _selecting("eye", ["left", "right"], "{}_{}.png", ["left", "right"])
    yield "sides-letters", _selecting("side", ["OS", "OD"], "{}_{}.png", "LR")
    yield "sides-folders", _selecting("side", ["links", "R"], "{}/{}/1.png", ["left", "right"])
    yield "views", _selecting("view", ["CC", "MLO"], "{}_{}.png", ["RCC", "RMLO"])
    yield "dates", _selecting("date", ["2024-01-31", "15.06.2024"], "{}/{}/1.png", ["20240131", "20240615"])
    yield "visits", _selecting("visit", ["baseline", "followup"], "{}_{}.png", ["baseline", "followup"])
    yield "visit-numbers", _selecting("visit", "12", "{}_visit{}.png", "12")
    yield "slice-ranges", _selecting("slice", ["10-11", "12"], "{}/{}.png", [10, 11, 12])

    phases = _selecting("phase", ["arterial", "venous"], "{}_{}.png", ["arterial", "venous"])
    yield "declared-selector", phases.declaring(selectingColumns={"phase": True})

    eyes = Form(_paths("{}.png", EYES), targets={"glaucoma": ()})
    rows = [(patient, "both", ANSWERS[at]) for at, patient in enumerate(PATIENTS)]
    yield "sides-both", eyes.beside("labels.csv", _table("patient,eye,glaucoma", rows))

    rows = [(patient, ANSWERS[at], ANSWERS[at + 1]) for at, patient in enumerate(PATIENTS)]
    left = replace(eyes, targets={"glaucoma_left": ()})
    yield "target-side", left.beside("labels.csv", _table("patient,glaucoma_left,glaucoma_right", rows))
    visits = Form(_paths("{}_v{}.png", PATIENTS, "12"), targets={"dx_v1": ()})
    yield "target-visit", visits.beside("labels.csv", _table("patient,dx_v1,dx_v2", rows))


def _class_folders():
    targets = {"diagnosis": ()}
    folders = [f"{name}/{patient}" for name, patient in zip(DIAGNOSES, PATIENTS, strict=False)]
    yield "class-folders", Form(_paths("{}/{}.png", folders, ["left", "right"]), targets=targets)

    scans = [f"{name}/{number}.png" for name, number in zip(DIAGNOSES, NUMBERS, strict=True)]
    yield "class-folders-flat", Form(scans, targets=targets).declaring(classFolders=["benign", "malignant"])

    scans = [f"{folder}/{scan}" for folder, scan in zip(SPLIT_FOLDERS, scans, strict=True)]
    yield "class-folders-split", Form(scans, targets=targets)

    scans = [f"{number}-{name}.png" for name, number in zip(DIAGNOSES, NUMBERS, strict=True)]
    yield "class-pattern", Form(scans, targets=targets).declaring(scanPath="{case}-{class}.png")


FORMS = dict(
    [
        *_standard_layouts(),
        *_described_layouts(),
        *_patients(),
        *_splits(),
        *_class_tables(),
        *_selecting_columns(),
        *_class_folders(),
    ]
)
