"""Compare local runs patient by patient: their scores, tables, figures and page.

`local.compare` trains the runs. The rest of `report` describes a single run.
"""
