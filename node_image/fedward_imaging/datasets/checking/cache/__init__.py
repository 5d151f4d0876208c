"""The record of checked cases, which keeps what was computed from a dataset's files until they change.

It is only a cache: every result is the same without it. It holds thumbnails and measurements, so it is patient data.
"""
