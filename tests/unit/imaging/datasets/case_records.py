"""Read the record of a dataset's checked cases."""

import sqlite3
from contextlib import closing

from fedward_imaging.datasets import record_folder


def entries(root):
    with closing(sqlite3.connect(record_folder(root) / "cases.db")) as database:
        return database.execute("SELECT subject, value FROM entries WHERE length(subject) = 32").fetchall()
