"""The package's exceptions. They hold only plain values, so they can be pickled."""

from . import _native


class CmtpError(Exception):
    """The base class. The attributes are `None` unless the node responded."""

    status: int | None = None
    remedy: str | None = None
    """A keyword that tells a program what to do next, such as `wait` or `ask-access`."""
    retry_after: int | None = None
    """The seconds to wait before a retry."""
    id: str | None = None
    """The request's message id."""
    body: bytes | None = None
    """The body of the error response."""
    proof: bytes | None = None
    """The signed exchange, for `cmtp.verify`. A rejected subscription has none."""
    published: int | None = None
    """The number of events that `publish_all` published before this error. After `OutcomeUnknown`, there may be more."""


class UsageError(CmtpError, ValueError):
    """An argument or the local setup is invalid."""


class Unreachable(CmtpError, ConnectionError):
    """The connection failed. A write had no effect."""


class Untrusted(CmtpError):
    """The node is not the expected one, or its log is inconsistent."""


class Timeout(CmtpError, TimeoutError):
    """No response arrived in time. A write had no effect."""


class Rejected(CmtpError):
    """The response has a status of 400 or more."""

    status: int


class OutcomeUnknown(CmtpError):
    """A write may or may not have taken effect. Check before you repeat it."""


class VerificationError(CmtpError):
    """A proof, a response or a NATS request failed verification."""

    reason: str = "invalid"
    """`invalid`, `not-authentic`, or `mismatch` for the response to another request."""


class Closed(CmtpError):
    """The node was closed, or was connected before this process was forked."""


def create(
    kind: str,
    message: str,
    status: int | None,
    remedy: str | None,
    retry_after: int | None,
    response: _native.Response | None,
    published: int | None,
) -> CmtpError:
    """Called by the native module for a failed operation."""
    error = _CLASSES[kind](message)
    error.status, error.remedy, error.retry_after = status, remedy, retry_after
    error.published = published
    if response is not None:
        error.id, error.body, error.proof = response.id(), response.body(), response.proof()
    return error


def of_proof(reason: str, message: str) -> CmtpError:
    """Called by the native module for a failed offline verification."""
    if reason == "usage":
        return UsageError(message)
    error = VerificationError(message)
    error.reason = reason
    return error


_CLASSES: dict[str, type[CmtpError]] = {
    "usage": UsageError,
    "unreachable": Unreachable,
    "untrusted": Untrusted,
    "timeout": Timeout,
    "rejected": Rejected,
    "outcome-unknown": OutcomeUnknown,
    "invalid": VerificationError,
    "closed": Closed,
}
