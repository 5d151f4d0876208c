"""The gRPC calls of trainers and the site's operator. They apply the rules of the other folders."""
