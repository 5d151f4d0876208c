"""The processes at a hospital: the gateway, which has the key, and the trainer, which reads the data.

This package is internal, and offers programs nothing.

To let something new leave a hospital, add it to `federation.proto` and run `make wire`. Name it in
`gateway.limits.egress`, and give it a rule in `gateway.limits.disclosure`. Describe it in `fedward_cli.study.leaving`
and in `docs/reference/released-data.md`. The gateway's `test_forwarding.py` fails for a field that neither arrives nor
is listed there. A new stored file needs its kind in `tests/process/stored_files.py`.
"""
