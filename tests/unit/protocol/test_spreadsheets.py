"""Every CSV file keeps text as text."""

import csv
import re

import pytest
from tests.releases import ROOT

from fedward_protocol.spreadsheets import csv_text, requote


@pytest.mark.parametrize("text", ["=1+1_series2", "@SUM(1)", "007", "1e5", "12345678901", "MAR1", "1.234.567.890"])
def test_text_that_a_spreadsheet_would_change_is_marked(text):
    assert next(csv.reader([csv_text([[text, -1.5, None]])])) == [f"'{text}", "-1.5", ""]


@pytest.mark.parametrize("text", ["liver", "20240506", "1.2.840.10008.1", "1.2.840.5 2.25.123456789012", 'a,"b'])
def test_other_text_can_be_looked_up_as_it_is(text):
    assert next(csv.reader([csv_text([[text]])])) == [text]


def test_a_foreign_table_is_protected_once():
    assert requote("=a,'=b,-1.5e-07,007\r\n") == "'=a,'=b,-1.5e-07,'007\r\n"


def test_there_is_one_writer():
    writes = re.compile(r"csv\.(writer|DictWriter)|\.to_csv\(")
    found = [path.name for path in ROOT.glob("*/fedward*/**/*.py") if writes.search(path.read_text())]
    assert found == ["spreadsheets.py"]
