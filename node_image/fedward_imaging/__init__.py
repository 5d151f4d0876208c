"""Everything about images: reading, checking, training, scoring and prediction. No gRPC, no Kubernetes."""
