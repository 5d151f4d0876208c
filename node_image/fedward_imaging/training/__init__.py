"""What every task needs to train: the device, a cache of cases and checkpoints."""
