"""Measure the memory that Python and NumPy allocate."""

import tracemalloc


def peak_memory(action, enough=0):
    """Return the most bytes that an action holds at once, in the cheaper of two runs.

    One run can also import modules, or enlarge the interpreter's table of interned strings by 15 MB. There is no
    second run if the first has held fewer bytes than `enough`.
    """
    peaks = []
    for _ in range(2):
        tracemalloc.start()
        try:
            action()
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
        if peaks[-1] < enough:
            break
    return min(peaks)
