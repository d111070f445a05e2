"""Turns an error of obstore, which has only a text, into an OSError with the server's message and a remedy.

Some servers repeat the key, the token or the signature of a request. These are never shown.
"""

import errno
import html
import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote

from respraft.backup.retries import NODE_S, UNREACHED_S, TransientError
from respraft.logs import printable

MESSAGE_CHARACTERS_MAX: Final = 500

_LOGIN: Final = (
    "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, their permissions, and the clock of this host"
)
_NETWORK: Final = "Check AWS_ENDPOINT_URL and the network"
_COLD: Final = "InvalidObjectState"

_REMEDIES: Final = {
    "301": "Set AWS_REGION to the region of the bucket",
    "400": "Check AWS_REGION, AWS_ENDPOINT_URL, AWS_SESSION_TOKEN and the variables for encryption",
    "401": _LOGIN,
    "403": _LOGIN,
    "404": "Check the names of the bucket and the object",
    "416": "The object was replaced while it was read. Try again",
    _COLD: "The object is in a cold storage class such as Glacier. "
    "Make it readable with `aws s3api restore-object`, and try again when that has finished",
}
_NUMBERS: Final = {"401": errno.EACCES, "403": errno.EACCES, "404": errno.ENOENT, _COLD: errno.EACCES}
_TRANSIENT: Final = re.compile(r"408|429|5(?!01|05|07)\d\d|RequestTimeout|IncompleteBody|OperationAborted")

_SECRET_VARIABLE: Final = re.compile(r"ACCESS_KEY|TOKEN$|CUSTOMER_KEY")
_SECRET: Final = re.compile(
    r"""(?i:credential|signature|security-token|accesskeyid)(?:=|%3D|["']?: ?["']?)[^\s,&]{8,}"""
    r"|A[KS]IA[A-Z0-9]{12,}|eyJ[\w.-]{20,}|[A-Za-z0-9+/=%]{40,}"
)
"""Signatures, and the keys of a role, are in no variable."""


class RangeError(OSError):
    """The answer to a request for a range does not have the status 206."""


class ChecksumError(OSError):
    """An upload is refused, perhaps because it has no checksum."""


class UnrepeatedError(TransientError):
    """Only its code, such as RequestTimeout, says that it may pass. obstore goes by the status."""


def error_of(text: str, place: str, variables: Mapping[str, str]) -> OSError:
    summary, _, details = text.partition("\n\nDebug source:")
    answer = re.search(r"non-2xx status code: (\d+)[^:]*:(.*)", summary, re.DOTALL)
    if re.search(r"//[^/ ]+/latest/(api/token|meta-data/)", summary):
        text = "this host has no role. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        return _transient(errno.EACCES, text, place, NODE_S)
    if answer:
        error = _refusal(answer[1], answer[2], place, variables)
        if isinstance(error, TransientError):
            return error
        lacks_checksum = answer[1] == "400" and re.search(r"(?i)md5|checksum|InvalidRequest", answer[2])
        hides_cause = answer[1] == "403" and re.search(r"DELETE \S+\?uploadId=", summary)  # A refused abort.
        return ChecksumError(error.errno, error.strerror, place) if lacks_checksum or hides_cause else error
    if body := summary.partition("Server returned error response:")[2]:
        return _refusal("200", body, place, variables)
    if "inner: BareRedirect" in details:
        return _refusal("301", "", place, variables)
    if "source: NotPartial" in details:
        return RangeError(errno.EIO, "the object storage does not send a range", place)
    return _no_answer(summary, details.partition("HttpError {")[2], place)


def _refusal(status: str, body: str, place: str, variables: Mapping[str, str]) -> OSError:
    code = _first(r"<Code>([\w.]{1,60})</Code>", body)
    message = _first(r"<(?:Message|title)>(?:<!\[CDATA\[)?(.*?)(?:\]\]>)?</", body) if "</" in body else body
    said = ": ".join(filter(None, (f"{status} {code}".strip(), " ".join(html.unescape(message).split()))))
    said = printable(_without_secrets(said, variables)[:MESSAGE_CHARACTERS_MAX]).rstrip(".")
    cause = code if code in _REMEDIES else status
    text = f"the object storage answers {said}"
    if _TRANSIENT.fullmatch(status):
        return TransientError(errno.EIO, text, place)
    if _TRANSIENT.fullmatch(code):
        return UnrepeatedError(errno.EIO, text, place)
    return OSError(
        _NUMBERS.get(cause, errno.EIO), f"{text}. {_REMEDIES.get(cause, 'Check that server')}", place
    )


def _no_answer(summary: str, cause: str, place: str) -> OSError:
    """`cause` is the error of the connection, if it had one."""
    url = _first(r" (https?://[\w.:\[\]-]+)/", summary)
    server = f"the object storage at {url}" if url else "the object storage"
    if "certificate" in cause.lower():
        return OSError(errno.EIO, f"the certificate of {server} is not trusted. Check AWS_CA_BUNDLE", place)
    if not cause or re.search(r"InvalidContentType|Parse\(|kind: (Builder|Redirect)", cause):
        return OSError(errno.EIO, f"{server} gives no valid answer. {_NETWORK}", place)
    reason = _first(r'(?:message|error): "([^"]+)"', cause)
    reason = reason or ("timed out" if "TimedOut" in cause else "closed early")
    if re.search(r"\bConnect,", cause):
        return _transient(errno.EIO, f"{server} cannot be reached ({reason}). {_NETWORK}", place, UNREACHED_S)
    return TransientError(errno.EIO, f"the connection to {server} is lost ({reason})", place)


def _transient(number: int, text: str, place: str, at_first_s: float) -> TransientError:
    error = TransientError(number, text, place)
    error.at_first_s = at_first_s
    return error


def _first(pattern: str, text: str) -> str:
    return found[1] if (found := re.search(pattern, text, re.DOTALL)) else ""


def _without_secrets(text: str, variables: Mapping[str, str]) -> str:
    secrets = [value for name, value in variables.items() if _SECRET_VARIABLE.search(name)]
    for secret in sorted({*secrets, *(quote(each, safe="") for each in secrets)}, key=len, reverse=True):
        edge = r"\b" if re.fullmatch(r"\w{1,7}", secret) else ""  # A short one may be part of any word.
        text = re.sub(edge + re.escape(secret) + edge, "(hidden)", text)
    return _SECRET.sub("(hidden)", text)
