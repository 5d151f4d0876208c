"""The custom resources of `fedward.io/v1alpha1` as typed models; no client of Kubernetes here.

Fields and their validation belong here, and the definitions in the charts are generated from them. What trainers and
gateways read is in `fedward_protocol.plan`.
"""

from fedward_operator.api.common import API_VERSION, ConfigMap, Resource
from fedward_operator.api.job import FederatedJob
from fedward_operator.api.policy import SitePolicy
from fedward_operator.api.site import FederatedSite

__all__ = ["API_VERSION", "ConfigMap", "FederatedJob", "FederatedSite", "Resource", "SitePolicy"]
