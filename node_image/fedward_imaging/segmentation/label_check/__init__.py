"""Compare the drawn masks of a site with the predictions of the federated model.

The comparison of two masks belongs here. Ranking and drawing, which a classifier needs too, are in
`fedward_imaging.label_check`.
"""
