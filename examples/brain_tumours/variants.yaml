# The experiment of Li et al. (2019), arXiv:1910.00962, for a folder of sites:
#
#   fedward compare sites --variants examples/brain_tumours/variants.yaml --effort quick --out paper
#
# prepare.py writes such a folder from the lower-grade gliomas, and `fedward data split` from BraTS.
pooled:
  title: all scans in one place
federated:
  title: federated
largest:
  title: the largest site alone
  training: alone
  site: 1  # the rank by the number of patients
small:
  title: a small site alone
  training: alone
  site: 0.67  # two thirds down that ranking, such as the 9th of 13
small-2:
  title: a second small site alone
  training: alone
  site: 0.6
small-3:
  title: a third small site alone
  training: alone
  site: 0.75
share-10:
  title: federated, sharing 10 %
  set:
    privacy.filters: [{name: percentile, keep: 0.1}]
svt:
  title: federated, sparse vector technique
  set:
    privacy.filters: [{name: svt, keep: 0.4, clip: 0.01}]
private:
  title: federated, ε = 8
  set:
    training.differentialPrivacy.targetEpsilon: 8
shared-noise:
  title: federated, ε = 8, shared noise
  set:
    training.differentialPrivacy.targetEpsilon: 8
    training.differentialPrivacy.sharedNoise.colludingSites: 1

# The paper also shares a larger part. Remove the # to add that.
# share-40:
#   title: federated, sharing 40 %
#   set:
#     privacy.filters: [{name: percentile, keep: 0.4}]
