"""Group cases into patients, and divide these into training, validation and test.

`sources.settle` takes the first three steps from names and files alone. The last follows once the scans are read.

1. `proposals` gives each case the patient and the split of the highest source that has one. From the highest to the
   lowest `Rank`, these are the table of classes, the fields of dataset.json about patients, the list of the cases, a
   table beside masks, the names of folders, and a row that covers several scans. Cases stay one patient's if any source
   above the folders says so.
2. `lists` searches all other files for a split. `contents` parses a file, `listings` finds its rows under words such as
   "test", `matching` finds their cases, and `search` decides whether the source is followed, doubted or ignored.
3. `declared` combines the followed sources with the split of step 1:

   - "splitFrom" in dataset.json limits the search to the files that it names, or turns it off.
   - split.json and dataset.json overrule the other sources, as do the files, the column and the fold that they choose.
   - Among equal sources the strictest wins: test, then validation, then left out, then training.
   - A case that no source names is left out if one of them lists the training cases.

   A doubted source changes no split. It gets a warning with the line of dataset.json that settles the doubt, or stops
   a new job if it is a stray list, or is plainly named and cannot be placed. The names of files come last.
4. `split` keeps a held-out patient's other cases from training, and draws the patients who still have no split.
   `patients` first joins cases with equal images. `suspects` and near-duplicates are drawn together, in `lots`.

Add no further guess from names or wordings. A user declares what these rules miss.
"""
