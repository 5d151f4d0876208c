"""Everything about images: reading, checking, training, scoring and prediction. No gRPC, no Kubernetes."""

from fedward_protocol import moved

moved.install()
