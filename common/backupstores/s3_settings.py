"""Parses the URL and the credentials of an S3 store."""

import re
from typing import NamedTuple

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system.text_files import text_of
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup_store import S3Credentials

MAX_URL_CHARS = 500
REGION = r"[a-zA-Z0-9](?:[a-zA-Z0-9_-]{0,61}[a-zA-Z0-9])?"
_URL = re.compile(
    r"(?P<scheme>s3|s3\+http)://(?P<host>[a-z0-9][a-z0-9.-]*|\[[0-9a-f:]+\])(?::(?P<port>[0-9]{1,5}))?"
    r"/(?P<bucket>[a-z0-9][a-z0-9._-]{1,61}[a-z0-9])(?P<prefix>(?:/[a-z0-9_-][a-z0-9._-]*)*)/?"
    rf"(?:\?region=(?P<region>{REGION}))?",
    re.IGNORECASE | re.ASCII,
)
#: Matches a URL with one of pyswarm's schemes, or as providers' consoles or restic spell it.
_SPELLING = re.compile(
    r"(?:(?P<plain>(?:s3[:+])?http://)|(?:s3[:+])?https://|s3://|s3:(?=[^/]+/))(?P<host>[^/?]*)(?P<rest>.*)",
    re.IGNORECASE | re.DOTALL,
)
#: The servers of providers that also show a bucket as ``BUCKET.SERVER``. A capturing group is the region.
_PROVIDER = "|".join((
    r"s3(?:\.dualstack)?(?:[.-]([a-z]{2}(?:-[a-z]+)+-[0-9]+))?\.amazonaws\.com",
    r"s3\.([a-z0-9-]+)\.backblazeb2\.com",
    r"[0-9a-f]{32}(?:\.[a-z]+)?\.r2\.cloudflarestorage\.com",
    r"([a-z0-9]+)\.your-objectstorage\.com",
    r"[a-z0-9]+\.digitaloceanspaces\.com",
))  # fmt: skip
_DEFAULT_REGION = "us-east-1"
_BUCKET_IN_HOST = re.compile(rf"(?P<bucket>.+)\.(?P<server>{_PROVIDER})", re.IGNORECASE)
_KEY = r"[!-~]{1,256}"
_SETTING = re.compile(rf"(?:export\s+)?(aws_access_key_id|aws_secret_access_key)\s*=\s*({_KEY})", re.IGNORECASE)
_SESSION_TOKEN = re.compile(r"""(?:export\s+)?aws_(?:session|security)_token\s*=\s*["']?[^"'\s]""", re.IGNORECASE)
_PAIR = re.compile(rf"([!-9;-~]{{1,256}}):({_KEY})")


class S3Location(NamedTuple):
    """The parts of an S3 store's URL."""

    #: ``host[:port]``.
    endpoint: str
    uses_tls: bool
    bucket: str
    #: Empty, or ends with a slash.
    prefix: str
    #: If it is empty, the server is asked for the bucket's region.
    region: str


def is_s3_url(text: str) -> bool:
    """Returns whether the text begins like the URL of an S3 store. The URL may still be invalid."""
    return _SPELLING.match(text) is not None


def canonical_s3_url(text: str) -> str:
    """Converts any accepted spelling of an S3 backup store's URL, such as ``https://HOST/BUCKET``, to
    ``s3://HOST/BUCKET...``, or to ``s3+http://...`` without TLS. That spelling is the one that is stored, and that
    ``parse_s3_url`` accepts. Raises InvalidArgument for an invalid URL.
    """
    url = text.strip()
    if len(url) <= MAX_URL_CHARS and (found := _SPELLING.fullmatch(url)):
        host = found["host"]
        if virtual := _BUCKET_IN_HOST.fullmatch(host):
            host = f"{virtual['server']}/{virtual['bucket']}"
        url = f"{'s3+http' if found['plain'] else 's3'}://{host}{found['rest']}"
    parse_s3_url(url)
    return url


def default_region(location: S3Location) -> str:
    """Returns the region to sign requests for if the server does not tell the bucket's region: the region in a
    hostname of AWS, Backblaze or Hetzner, or else ``us-east-1``, which Cloudflare accepts too.
    """
    found = re.fullmatch(_PROVIDER, location.endpoint)
    if found is None:
        return _DEFAULT_REGION
    return next(filter(None, found.groups()), _DEFAULT_REGION)


def parse_s3_url(url: str) -> S3Location:
    """Splits the canonical URL of an S3 store into its parts. Raises InvalidArgument if it is invalid. The URL
    must name its server, as there is no default.
    """
    if "@" in url:
        raise InvalidArgument("the URL of a store must not contain credentials")
    found = _URL.fullmatch(url) if len(url) <= MAX_URL_CHARS else None
    if found is None or not 0 < int(found["port"] or 1) < 2**16:
        raise InvalidArgument(
            f'"{excerpt(url)}" is not the URL of a store, which names both server and bucket: use '
            "s3://HOST[:PORT]/BUCKET[/PREFIX][?region=REGION], as in s3://s3.REGION.amazonaws.com/my-bucket, "
            "or s3+http:// for a server without TLS"
        )
    return S3Location(
        endpoint=found["host"].lower() + (f":{found['port']}" if found["port"] else ""),
        uses_tls=found["scheme"].lower() == "s3",
        bucket=found["bucket"],
        prefix=(found["prefix"] + "/").lstrip("/"),
        region=found["region"] or "",
    )


def parse_credentials(content: bytes, source: str) -> S3Credentials:
    """Parses an S3 key from ``ACCESS_KEY:SECRET_KEY``, from an env file with AWS's two variables, or from AWS's
    ``credentials`` file with one profile.

    Raises InvalidArgument, which names the ``source`` and quotes nothing of the content.
    """
    try:
        lines = [line.strip() for line in text_of(content).splitlines() if line.strip()]
    except UnicodeDecodeError:
        lines = []
    if any(map(_SESSION_TOKEN.match, lines)):
        raise InvalidArgument(
            f"{source} has a temporary key (AWS_SESSION_TOKEN), and backups would stop when that expires: "
            "use a permanent access key"
        )
    settings = [(found[1].lower(), found[2].strip("\"'")) for found in map(_SETTING.fullmatch, lines) if found]
    values = dict(settings)
    if len(settings) > len(values):
        raise InvalidArgument(f"{source} has several S3 keys: keep only one")
    if len(values) == 2 and all(values.values()):
        return S3Credentials(access_key=values["aws_access_key_id"], secret_key=values["aws_secret_access_key"])
    if not values and len(lines) == 1 and (pair := _PAIR.fullmatch(lines[0])):
        return S3Credentials(access_key=pair[1], secret_key=pair[2])
    raise InvalidArgument(
        f"{source} has no S3 key: it needs the line ACCESS_KEY:SECRET_KEY, "
        "or the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..."
    )
