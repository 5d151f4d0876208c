"""Measure the memory that Python and NumPy allocate."""

import tracemalloc


def peak_memory(action):
    """Return the most bytes that an action holds at once, in the cheaper of two runs.

    One run can also import modules, or enlarge the interpreter's table of interned strings by 15 MB.
    """
    peaks = []
    for _ in range(2):
        tracemalloc.start()
        try:
            action()
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    return min(peaks)
