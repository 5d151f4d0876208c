"""Find the cases in a data set's folder, check them, and divide them into training, validation and test.

Other code opens a data set only through `opening.open_dataset`.
"""
