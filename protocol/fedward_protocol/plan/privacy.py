"""The plan's `privacy`: filters for updates."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import (
    Field,
)

from fedward_protocol.plan.base import Frozen


class NormClip(Frozen):
    """Scale the update down to an L2 norm of at most `max_norm`."""

    name: Annotated[Literal["normClip"], Field(description="The filter")]
    max_norm: Annotated[float, Field(gt=0, description="L2 norm that the update is scaled down to")]


class Percentile(Frozen):
    """Share only the largest part of the update, clipped (Li et al., 2019, section 2.2).

    `keep` is the share of parameters that leaves; their values are clipped to ±`clip`.
    """

    name: Annotated[Literal["percentile"], Field(description="The filter")]
    keep: Annotated[float, Field(gt=0, le=1, description="Share of the parameters that leaves, the largest first")] = (
        0.4
    )
    clip: Annotated[float, Field(gt=0, description="Bound on the magnitude of what leaves")] | None = None


class SparseVector(Frozen):
    """The sparse-vector technique (Li et al., 2019, algorithm 2); as in the paper, ε is per released parameter."""

    name: Annotated[Literal["svt"], Field(description="The filter")]
    keep: Annotated[float, Field(gt=0, le=1, description="Share of the parameters that leaves")] = 0.1
    epsilon1: Annotated[float, Field(gt=0, description="Privacy budget of the threshold, per released parameter")] = 1.0
    epsilon2: Annotated[float, Field(gt=0, description="Privacy budget of the comparisons, per released parameter")] = (
        1.0
    )
    epsilon3: Annotated[
        float, Field(gt=0, description="Privacy budget of the released values, per released parameter")
    ] = 1.0
    clip: Annotated[float, Field(gt=0, description="Bound on the magnitude of a parameter")] = 1e-4
    threshold: Annotated[float, Field(ge=0, description="Magnitude above which a parameter is released")] = 1e-6


class GaussianNoise(Frozen):
    """Clip to `max_norm`, then add Gaussian noise of `multiplier` × `max_norm` (Dwork & Roth, 2014)."""

    name: Annotated[Literal["gaussianNoise"], Field(description="The filter")]
    max_norm: Annotated[
        float, Field(gt=0, description="L2 norm that the update is scaled down to before noise is added")
    ]
    multiplier: Annotated[float, Field(gt=0, description="Standard deviation of the noise over maxNorm")]
    delta: Annotated[float, Field(gt=0, lt=1, description="The δ for which ε is stated")] = 1e-5


class Exclude(Frozen):
    """Tensors whose names match any of these shell patterns stay at the site: their difference is sent as zeros."""

    name: Annotated[Literal["exclude"], Field(description="The filter")]
    tensors: Annotated[
        tuple[Annotated[str, Field(max_length=256)], ...],
        Field(min_length=1, max_length=64, description="Shell patterns of tensors' names"),
    ]


Filter = Annotated[NormClip | Percentile | SparseVector | GaussianNoise | Exclude, Field(discriminator="name")]


class Privacy(Frozen):
    """Filters that the gateway runs over each update, in this order; the site's required filters come after them."""

    filters: Annotated[
        tuple[Filter, ...], Field(max_length=16, description="What the job asks for, in this order")
    ] = ()
