"""A data set as a researcher's program gets it. The module `fedward` imports this package only when it is needed."""
