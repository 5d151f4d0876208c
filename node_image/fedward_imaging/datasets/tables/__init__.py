"""Read the tables that give scans their classes: find the files, recognise the columns, and match rows to scans."""

from fedward_imaging.datasets.tables.table import Row, Table, read_table

__all__ = ["Row", "Table", "read_table"]
