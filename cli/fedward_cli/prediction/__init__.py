"""`fedward predict`. Each built-in task has a module of its name here, with a function `predict(model, options)`."""
