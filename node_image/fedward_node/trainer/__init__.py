"""The trainer: runs the plan on the hospital's data. It is untrusted, so it has no key.

The training program has a process of its own, so that DataLoader workers, CUDA and `torchrun` work as usual, and
heartbeats never wait for training. Models pass through files between it and the agent, which connects to the gateway.
"""
