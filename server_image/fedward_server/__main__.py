"""The entry point of `python -m fedward_server`, which starts the aggregator."""

import sys

from fedward_server.main import main

sys.exit(main())
