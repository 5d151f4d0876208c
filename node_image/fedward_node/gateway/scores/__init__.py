"""Which scores may leave the hospital, exactly or with noise.

`minCases` and the noise on scores belong here. Weights are protected in `updates`.
"""
