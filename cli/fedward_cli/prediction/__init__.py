"""The parts of `fedward predict`."""
