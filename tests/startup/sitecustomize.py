"""Runs at the start of the tests' interpreters, because tests/conftest.py puts this folder on PYTHONPATH.

Garbage collections take a quarter of the time of importing torch or pydantic's models, and find almost nothing.
"""

import atexit
import gc

gc.set_threshold(50_000, 20, 100)
atexit.register(gc.freeze)  # spares the last collection
