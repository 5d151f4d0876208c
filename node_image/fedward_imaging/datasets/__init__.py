"""Read a dataset's folder once into one table of cases, check the scans, and split the patients.

    folder ─► Snapshot ─► Description ─► CaseTable ─► Dataset ─► CheckedDataset ─► JobCases
              one walk    declared, or   files,       cases      scans read,       the cohort
                          one guess      patients,    excluded   split drawn       of one job
                                         splits

`opening.open_dataset` is the only way in. Checks, statistics, training, pools and programs all take it.

How a scan gets its patient and its split:

1. `finding.tasks.find_table` takes a `Snapshot`, which lists the folder and keeps each declaration once it is read.
   `declarations` refuses one that is damaged.
2. The scan becomes part of a `Case`: by the patterns or the table in dataset.json, else by a standard layout (both in
   `reading`), else by the description that `guessing` proposes. `legend` says what its masks mean.
3. `finding.assignment.assign` is one function for masks, classes and unlabelled scans. It takes the patients that
   dataset.json and the paths declare, joins the rows of the `tables`, and then calls `splits.patient_sources` for the
   patient and `splits.declared` for the split. A case that no source names has no patient, and is `Split.UNDECIDED`.
4. `opened.dataset.Dataset` names each remaining patient after their case, unless a pattern or a convention groups
   several. It gives a case its `Exclusion`, such as an opt-out. `Dataset.declared` returns these rows.
5. `Dataset.check` reads the scans with `checking`, and joins the patients who have equal images. `splits.split` then
   draws the undecided ones, and keeps suspected patients and near-duplicates together.
6. `job_cases.cases_of_job` applies the job's cohort, which keeps the patients and splits of the job's first reading.

The modules beside this file, `checking` and `views` are public. The other folders are internal, except that the
commands which write datasets use `parsing`, `tables` and some more. pyproject.toml has the rules and the layers.

A new rule about data belongs in `Dataset`, where it holds for checks, built-in tasks and programs alike. A new reason
to leave a case out is a member of `Exclusion`, and a new field of dataset.json an attribute of `Description`. A new
form in the manual gets a row in `documented_forms.py`, a new way into a dataset one in `test_every_path.py`, and a new
kind of declaration one in `test_damaged_declarations.py`.
"""
