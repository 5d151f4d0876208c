# Invitation of mercy to study.example: values for the chart fedward-site.
# Contains a one-time token, valid until 2026-03-08T12:00:00Z; transfer this file over a secure channel.
# Firewall: allow outbound TCP to hub.example:8443, without TLS inspection. If yours filters by TLS server name,
# allow kubernetes.default.svc and *.*.study.example; no connection carries the name of that host.
site: "mercy"
federation: "study.example"
hub:
  address: "hub.example:8443"
  ca: |
    -----BEGIN CERTIFICATE-----
    MIIB
    -----END CERTIFICATE-----
invitation:
  token: "a.b.c"
