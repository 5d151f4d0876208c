"""What `fedward.lightning` and `fedward.transformers` share. Start reading at `rounds.py`.

Code belongs here if it adapts a framework's own Trainer to a job's rounds. A plain training loop needs only `fedward`.
"""
