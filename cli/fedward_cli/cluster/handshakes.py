"""Try a TLS handshake with the hub under several server names, and send nothing else.

`fedward doctor` sends this file's text to a gateway of any release, so it imports only the standard library.
"""

from __future__ import annotations

import base64
import json
import ssl
import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from urllib.parse import unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

_TIMEOUT_S = 10.0


def try_handshake(address: str, server_name: str, authority: str) -> str | None:
    """Return why no server with a certificate of `authority` answers under this name; None if one does."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # the hub's API server answers for a name that its certificate lacks
    context.load_verify_locations(cadata=authority)
    try:
        with closing(_connection_to(address)) as connection:
            connection.connect()
            context.wrap_socket(connection.sock, server_hostname=server_name).close()
    except ssl.SSLCertVerificationError as error:
        return f"the certificate is not the hub's, as under TLS inspection: {error.verify_message}"
    except (ssl.SSLEOFError, ConnectionResetError):
        return "the connection was closed"
    except (OSError, HTTPException) as error:
        return str(error)
    return None


def _connection_to(address: str) -> HTTPConnection:
    url = getproxies().get("https")
    if not url or proxy_bypass(address):
        return HTTPConnection(address, timeout=_TIMEOUT_S)
    login, _, proxy = urlsplit(url).netloc.rpartition("@")
    headers = {"Proxy-Authorization": f"Basic {base64.b64encode(unquote(login).encode()).decode()}"} if login else {}
    connection = HTTPConnection(proxy, timeout=_TIMEOUT_S)
    connection.set_tunnel(address, headers=headers)
    return connection


if __name__ == "__main__":
    hub, *names = sys.argv[1:]
    trusted = sys.stdin.read()
    json.dump([try_handshake(hub, name, trusted) for name in names], sys.stdout)
