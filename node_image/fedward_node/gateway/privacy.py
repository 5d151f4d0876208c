"""The released import path of `accounting`, `keys` and `ledger`."""

from fedward_node.gateway.accounting import *  # noqa: F403
from fedward_node.gateway.keys import *  # noqa: F403
from fedward_node.gateway.ledger import *  # noqa: F403
