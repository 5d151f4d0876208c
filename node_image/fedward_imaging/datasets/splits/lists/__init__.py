"""Read the lists of a split.

`contents` parses a file, `listings` finds its rows under words such as "test", `matching` finds their cases, and
`search` decides whether they are followed. `folds` chooses a published fold, and `objections` words what went wrong.
"""
