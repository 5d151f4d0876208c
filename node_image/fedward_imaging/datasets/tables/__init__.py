"""Read tables of labels: their files, their columns, and the scans that their rows mean."""

from fedward_imaging.datasets.tables.table import Row, Table, read_table

__all__ = ["Row", "Table", "read_table"]
