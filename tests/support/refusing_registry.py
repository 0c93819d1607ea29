"""A registry without images that refuses an expired login as a public registry does. Run it with a port.

The first part of a repository's name chooses whose answers it gives. With the password ``VALID_PASSWORD``, it
says that the manifest is unknown.
"""

import base64
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

VALID_PASSWORD = "valid"


def _errors(code: str, message: str) -> dict[str, object]:
    return {"errors": [{"code": code, "message": message}]}


_TOKEN_SERVER_ANSWERS = {
    "gitlab": (403, _errors("DENIED", "access forbidden")),
    "gitlab-basic": (
        401,
        _errors("UNAUTHORIZED", "HTTP Basic: Access denied. The token is incorrect or expired."),
    ),
    "hub": (401, {"details": "incorrect username or password"}),
    "outage": (503, _errors("UNAVAILABLE", "down for maintenance")),
}
#: ECR refuses a login only when it is used for a manifest.
_ECR_ANSWER = 403, _errors("DENIED", "Your authorization token has expired. Reauthenticate and try again.")


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url, authorization = urlsplit(self.path), self.headers.get("Authorization", "")
        if url.path == "/token":
            password = base64.b64decode(authorization.removeprefix("Basic ")).decode().partition(":")[2]
            kind = parse_qs(url.query).get("scope", [":"])[0].split(":")[1].partition("/")[0]
            if password != VALID_PASSWORD and kind in _TOKEN_SERVER_ANSWERS:
                self._reply(*_TOKEN_SERVER_ANSWERS[kind])
            else:
                self._reply(200, {"token": password})
        elif not authorization:
            self._reply(401, _errors("UNAUTHORIZED", "authentication required"))
        elif authorization == f"Bearer {VALID_PASSWORD}":
            self._reply(404, _errors("MANIFEST_UNKNOWN", "manifest unknown"))
        else:
            self._reply(*_ECR_ANSWER)

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_POST(self) -> None:
        """Has the engine ask for its token with GET, as a token server without OAuth 2 does."""
        self._reply(404, {})

    def _reply(self, status: int, answer: object) -> None:
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("WWW-Authenticate", f'Bearer realm="http://{self.headers["Host"]}/token",service="test"')
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_args: object) -> None:
        """Logs nothing, as nobody reads the output."""


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), _Handler).serve_forever()
