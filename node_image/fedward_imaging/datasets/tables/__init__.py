"""Read the tables that give scans their classes: find the files, recognise the columns, and match rows to scans.

The result is `rows.Rows`, from `finding.classes.find_classes` or, without classes, from `other_tables`.

1. `table_search` finds the candidates, and `parsing.table` parses each once.
2. `finding.classes` chooses the source of the classes. The first of these takes precedence:

   - the tables that "labelTable" in dataset.json names;
   - {class} in "scanPath", or the folders that "classFolders" names;
   - a table that is named like labels.csv;
   - any other table that names the scans and has a target's column, unless it only repeats the folders' classes;
   - the names of the folders.
3. `table_reading` finds each target in a column of its own, in a column for each class, or within lists of findings.
4. `layout_search` finds the column that names the scans: "scanColumn" of dataset.json, else a column of files, else one
   that is named for cases, else one whose cells fit the scans, else the patient. `row_index` looks up its cells.
5. `row_selection` narrows a row that names a patient or a study to the scans that it describes, for example by their
   side. A column selects if its heading says so, or "selectingColumns" in dataset.json.
6. `row_joining` gives each scan the classes, the patient and the split of its rows, and refuses rows that disagree.
   The package `splits` ranks these patients and splits among those of other sources.
7. `other_tables` looks for patients in the remaining tables. `passed_over` and `unused_columns` report the tables and
   the columns that are not used, although they may matter.

Add no further guess from headings or cells. A user declares what these rules miss.
"""
