"""Find the cases in a dataset's folder, check them, and divide them into training, validation and test.

Other code opens a dataset only through `opening.open_dataset`.

A new rule about data belongs in `opening.Dataset`, where it holds for checks, built-in tasks and programs alike. A new
reason to leave a case out is a member of `Exclusion`, and a new field of dataset.json an attribute of `Description`.
A new way into a dataset needs a row in `test_every_path.py`. A new kind of declaration is opened in `declared_files`,
and gets a row in `test_damaged_declarations.py`.
"""
