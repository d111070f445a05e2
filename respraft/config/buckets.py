"""The URLs of object storage: s3://bucket/prefix."""

import re
from collections.abc import Mapping
from typing import Final

from respraft.config.values import ConfigError

SCHEME: Final = "s3://"


def is_in_bucket(name: str) -> bool:
    return name.lower().startswith(SCHEME)


def endpoint_in(variables: Mapping[str, str]) -> str:
    """Return the URL of the server. Empty: it is Amazon's."""
    return next(
        filter(None, map(variables.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"))), ""
    )


def bucket_and_key(url: str) -> tuple[str, str]:
    """Return the parts of a URL. Its ConfigError does not repeat it, because it may have a key."""
    bucket, _, key = url[len(SCHEME) :].partition("/")
    parts = [part for part in key.split("/") if part]
    is_plain = key.isprintable() and "?" not in key and {".", ".."}.isdisjoint(parts)
    if not (is_in_bucket(url) and re.fullmatch(r"[\w.-]+", bucket, re.ASCII) and is_plain):
        raise ConfigError(
            f"the only URL for backups is {SCHEME}bucket/prefix. The server and its keys belong in the "
            "variables AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    return bucket, "/".join(parts)
