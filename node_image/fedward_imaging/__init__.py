"""Everything about images: reading, checking, training, scoring and prediction. No gRPC, no Kubernetes.

This package is internal, and offers programs nothing.

Five packages ask whether a scan is wrong. They differ in what they need:

- `damage` needs one scan, and finds missing slices and extreme values.
- `datasets.checking` needs one case with its labels, and decides whether it can be used.
- `survey` needs all cases of a site, and warns of implausible ones.
- `prediction_checks` needs a model, and flags the predictions that a person should check.
- `label_check` needs a model and the labels, and finds doubtful labels.
"""
