"""Give each case its patient and its split.

1. `patient_sources.find_patients` names each case's patient after the first source that has one: the table of classes,
   dataset.json, the list of the cases, another table, the folders, a row that covers several scans. Cases stay one
   patient's if any source before the folders says so.
2. `declared.find_split` follows the split in the cases' own table or folders, and in the `lists` beside them.
   split.json and dataset.json take precedence. Other sources must agree, or the site stops. So does a file that
   plainly holds a split, but in a form that is not read.
3. Once the scans are read, `split.split_cases` draws the patients who still have no split. `patients` first joins cases
   with equal images, and `suspects` and near-duplicates are drawn together, in `lots`.

Add no further guess from names or wordings. A user declares what these rules miss.
"""
