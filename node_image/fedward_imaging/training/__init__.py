"""What every task needs to train: the device, a cache of cases and checkpoints.

Nothing here depends on the task. The loops that answer a job's rounds are in `fedward_node.trainer.programs`.
"""
