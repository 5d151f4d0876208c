"""The public weights that a built-in network can start from."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

WeightsName = Literal["timm/resnet18.a1_in1k", "timm/mobilenetv3_large_100.ra_in1k", "facebook/dinov2-small"]


@dataclass(frozen=True, slots=True)
class PretrainedWeights:
    """A safetensors file on the Hugging Face Hub. A name in a plan always means the same bytes.

    Attributes:
        name: the repository on the Hugging Face Hub.
        revision: the commit that has the file.
        sha256: the file's SHA-256, in hexadecimal.
        licence: the SPDX identifier of the weights' licence.
        origin: who trained the weights, and on what.
        caveat: what may restrict their use despite that licence.
    """

    name: str
    revision: str
    sha256: str
    licence: str
    origin: str
    caveat: str | None = None

    def credit(self) -> str:
        """Return name, origin and licence for a plan or a model card."""
        terms = f"{self.licence}, but {self.caveat}" if self.caveat else self.licence
        return f"{self.name} ({self.origin}; {terms})"


_IMAGENET = "their author advises following ImageNet's terms: non-commercial research only"
"""The caveat for weights that were trained on ImageNet, from the section on licences in the README of timm."""


RESNET_18 = PretrainedWeights(
    name="timm/resnet18.a1_in1k",
    revision="491b427b45c94c7fb0e78b5474cc919aff584bbf",
    sha256="80c49dee3da4822c009c5a7fe591e9223c5a2cfcf95a4067ca4dfb5a7b89c612",
    licence="Apache-2.0",
    origin="trained on ImageNet by Wightman et al.",
    caveat=_IMAGENET,
)

MOBILENET_V3 = PretrainedWeights(
    name="timm/mobilenetv3_large_100.ra_in1k",
    revision="96f46a1c52932f27492dff66c72378eb99b443a7",
    sha256="f425af34cc1cead2b5d6211f789a1f30b94835dc32f9c0fcc5a916e4fd2dde85",
    licence="Apache-2.0",
    origin="trained on ImageNet by Wightman et al.",
    caveat=_IMAGENET,
)

DINOV2_SMALL = PretrainedWeights(
    name="facebook/dinov2-small",
    revision="ed25f3a31f01632728cabb09d1542f84ab7b0056",
    sha256="ae1e99fcefd534ed978cdeb8326f08030c96e28b7a81ffcbc98a857c84d14be1",
    licence="Apache-2.0",
    origin="trained without labels on LVD-142M by Oquab et al.",
)

PRETRAINED = {each.name: each for each in (RESNET_18, MOBILENET_V3, DINOV2_SMALL)}
