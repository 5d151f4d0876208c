"""Decide whether the name of a structure in a SEG or RTSTRUCT file is safe to use as the name of a label.

Structure names are free text, and can name a patient or a doctor.
"""

from __future__ import annotations

import re

_TERMS = """
abdomen abdominal acl adenoma adipose adrenal air airway amygdala anal and aneurysm ant anterior anus aorta aortic
appendage appendix arch area arterial arteries artery ascending ascites atrial atrium autochthon axillary bag basal
bed benign bile bladder bleed blood body bone boost bowel brachial brachialplex brachiocephalic brain brainstem breast
bronchial bronchus bulb calcification canal cancer carcinoma cardiac carotid cartilage cauda caudate cava cavity
central cerebellum cerebral cervical cervix chest chestwall chiasm clavicle clavicula cochlea colon common
consolidation constrictor contour cord core coronary cortex costal csf ctv ctvn ctvp cup cyst descending diaphragm
disc distal duct duodenum edema effusion embolism enhancing equina esophagus et external eye fat femoral femur
fibroglandular fibula fluid foreground fracture gall gallbladder gland glioma glnd glottis gluteus gray grey gross gtv
gtvn gtvp gtvt haematoma haemorrhage head heart hematoma hemorrhage hepatic high hip hippocampus humerus iliac
iliopsoas implant inf infarct inferior inner internal intestine itv ivc kidney knee label lacrimal large larynx
lateral left lens lesion ligament lip liver ln lobe low lower lt lumbar lumen lung lv lymph malignant mandible mask
mass matter maxilla maximus medial mediastinum medius meningioma meniscus met metastases metastasis middle minimus
muscle myocardium neck necrosis necrotic neoplasm nerve nodal node nodule non normal nrv nucleus oar oedema oesophagus
of opacity optic opticchiasm opticnrv oral orbit organ outer ovary pancreas pancreatic parenchyma parotid patella
pelvic pelvis penile penilebulb pericardium peripheral peritumoral pharynx pituitary placenta plaque pleura pleural
plexus pneumothorax polyp portal post posterior primary prostate proximal prv psoas ptv ptvn ptvp pulmonary putamen pz
radius rectum region renal resection retina rib right roi rt rv sacrum sarcoma scapula scar segment seminal seminalves
sigmoid sinus skeletal skin skull small soft spinal spinalcanal spinalcord spine spleen splenic stem sternum stomach
stone stroke subclavian subcutaneous submand submandibular sup superior target tc teeth temporal tendon thalamus
thoracic thorax thrombus thymus thyroid tibia tissue tongue tooth total trachea transition trunk tumor tumour tz ulna
upper ureter urethra urinary uterus vagina valve vein vena venous ventricle vertebra vertebrae vesicle vessel visceral
volume wall white whole wt zone
"""
_IMAGING = ("adc", "ct", "dwi", "flair", "mr", "mri", "pet", "seg", "segmentation")
_WORDS = frozenset([*_TERMS.split(), *_IMAGING])
_LETTERS = frozenset("lrctsnp")
"""The single letters that a structure's name may hold: sides, sections of the spine, and nodal or primary."""
_MAX_LENGTH = 64


def words_of(text: str) -> list[str]:
    """Split a text into words and numbers, in lower case."""
    return re.findall(r"\d+|[^\W\d_]+", text.lower())


def is_anatomical(name: str) -> bool:
    """Return whether a structure's name consists only of words from a fixed medical vocabulary, and so names no person.

    It may also have one single letter and one short number. Two letters could be initials, and two numbers a date.
    """
    words = words_of(name)
    letters = [word for word in words if word in _LETTERS]
    numbers = [word for word in words if word.isdecimal() and len(word) <= 2]
    terms = [word for word in words if word in _WORDS or word.removesuffix("s") in _WORDS]
    is_known = len(letters) + len(numbers) + len(terms) == len(words)
    return is_known and len(letters) <= 1 and len(numbers) <= 1 and name[:1].isalpha() and len(name) <= _MAX_LENGTH


def as_label(structure: str) -> str:
    """Spell a structure's name as a label: "GTV Mass (2)" gives gtv_mass_2."""
    return re.sub(r"[\W_]+", "_", structure.lower()).strip("_")
