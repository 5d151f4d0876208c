"""`fedward authority` and `fedward invite --rights-only`, with a kubectl that keeps the hub's objects in files."""

import base64
import json
import os
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from fedward_protocol.pki import Authority

FEDERATION = "fedward.example"
KUBECTL = """#!/bin/sh
case $1 in
  get) cat "$2.json" 2>/dev/null || echo '{"items": []}' ;;
  replace) cat >secret.json ;;
  apply) cat >>applied.jsonl; echo >>applied.jsonl ;;
esac
"""


@pytest.fixture(autouse=True)
def hub(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    Path("kubectl").write_text(KUBECTL)
    Path("kubectl").chmod(0o755)
    Path("configmap.json").write_text(json.dumps({"data": {"authority": "ca", "federation": FEDERATION}}))
    first = Authority.create(FEDERATION, datetime.now(UTC))
    files = {"tls.crt": first.ca_pem, "tls.key": first.key_pem, "ca.crt": first.ca_pem}
    data = {name: base64.b64encode(content).decode() for name, content in files.items()}
    Path("secret.json").write_text(json.dumps({"metadata": {"name": "ca"}, "data": data}))


def stored():
    """Return the certificate that signs, and the set of the trusted ones."""
    files = {name: base64.b64decode(text) for name, text in json.loads(Path("secret.json").read_text())["data"].items()}
    return x509.load_pem_x509_certificate(files["tls.crt"]), set(x509.load_pem_x509_certificates(files["ca.crt"]))


def test_a_rotation_trusts_the_new_authority_before_it_signs_and_drops_the_old_one_last(command):
    old, _ = stored()

    command("authority", "rotate", "--yes")
    signer, trusted = stored()
    (new,) = trusted - {old}
    assert (signer, trusted) == (old, {old, new})
    assert [each["signs"] for each in yaml.safe_load(command("authority", "show").out)["believed"]] == [True, False]

    command("authority", "rotate", "--yes", code=1)  # the first step may not have reached every pod
    assert stored() == (old, {old, new})
    command("authority", "rotate", "--yes", "--anyway")
    assert stored() == (new, {old, new})
    command("authority", "rotate", "--yes", "--anyway")
    assert stored() == (new, {new})


def test_a_replacement_in_the_middle_of_a_rotation_keeps_no_earlier_authority(command):
    command("authority", "rotate", "--yes")
    _, earlier = stored()

    command("authority", "replace", "--yes")

    signer, trusted = stored()
    assert trusted == {signer}
    assert signer not in earlier
    assert "next.key" not in Path("secret.json").read_text()


def test_an_update_of_a_sites_rights_applies_its_roles_and_invites_nobody(command):
    Path("federatedsite.json").write_text(json.dumps({"metadata": {"name": "north", "uid": "1"}}))

    printed = command("invite", "north", "--rights-only")

    applied = [each for line in Path("applied.jsonl").read_text().splitlines() for each in json.loads(line)["items"]]
    assert {"Role", "RoleBinding"} <= {each["kind"] for each in applied}
    assert "FederatedSite" not in {each["kind"] for each in applied}
    assert printed.out == ""
