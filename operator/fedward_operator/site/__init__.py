"""The site role: what a hospital's operator does.

It applies the hospital's policy: it admits jobs, inspects datasets and starts trainers. Planning a job belongs to
`hub`.
"""
