"""The classifier that is fine-tuned: backbone, attention over slices, and a linear layer."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from fedward_imaging.classification.backbone import Backbone
from fedward_imaging.doubts.buffers import add_profiles
from fedward_imaging.training.layers import freeze
from fedward_protocol.classifier import architecture_of, has_volumes, logit_counts, slice_features
from fedward_protocol.plan import Plan

_ATTENTION_WIDTH = 128


class SliceAttention(torch.nn.Module):
    """A weighted mean of slices, by gated attention (Ilse et al., 2018, https://arxiv.org/abs/1802.04712)."""

    def __init__(self, features: int) -> None:
        super().__init__()
        self.content = torch.nn.Linear(features, _ATTENTION_WIDTH)
        self.gate = torch.nn.Linear(features, _ATTENTION_WIDTH)
        self.score = torch.nn.Linear(_ATTENTION_WIDTH, 1, bias=False)

    def forward(self, slices: torch.Tensor) -> torch.Tensor:
        """Return the features (features,) of a volume, given those of its slices (slices, features)."""
        scores: torch.Tensor = self.score(self.content(slices).tanh() * self.gate(slices).sigmoid())
        return (scores.float().softmax(dim=0) * slices).sum(dim=0)


class Network(torch.nn.Module):
    """The job's network with random weights, of which the last blocks and everything after them train."""

    def __init__(self, plan: Plan) -> None:
        super().__init__()
        architecture = architecture_of(plan.model)
        features = slice_features(plan.data)
        self.backbone = Backbone(plan.training.patch[:2], architecture.depth)
        self.attention = SliceAttention(features) if has_volumes(plan.training) else None
        self.head = torch.nn.Linear(features, sum(logit_counts(plan.data)))
        # The gradients of a random head would disturb the pretrained blocks.
        torch.nn.init.zeros_(self.head.weight)
        torch.nn.init.zeros_(self.head.bias)
        self.backbone.requires_grad_(False)
        self.backbone.vit.blocks[-architecture.trained_blocks :].requires_grad_(True)
        self.backbone.vit.norm.requires_grad_(True)
        add_profiles(self, plan)
        freeze(self, plan.model)

    def forward(self, cases: Sequence[torch.Tensor]) -> torch.Tensor:
        """Return the logits (cases, logits), given each case's pictures (slices, channels, height, width)."""
        features = self.backbone(torch.cat(list(cases)))
        return self.decide(features.split([len(pictures) for pictures in cases]))

    def decide(self, cases: Sequence[torch.Tensor]) -> torch.Tensor:
        """Return the logits (cases, logits), given the features of each case's slices."""
        normalised = [torch.nn.functional.layer_norm(slices, slices.shape[1:]) for slices in cases]
        pooled = [self.attention(slices) if self.attention else slices[0] for slices in normalised]
        logits: torch.Tensor = self.head(torch.stack(pooled))
        return logits
