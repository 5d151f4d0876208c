"""The attacks use the gateway of the unit tests, with a hub that records what it receives."""

from tests.unit.node.conftest import hub, make_site, make_update, model, site

__all__ = ["hub", "make_site", "make_update", "model", "site"]
