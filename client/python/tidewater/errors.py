"""The errors of this package."""


class TidewaterError(Exception):
    """The base of all errors."""


class ConfigError(TidewaterError):
    """The server or the credentials can't be found."""


class CodeError(TidewaterError):
    """A directory can't be uploaded."""


class Unreachable(TidewaterError):
    """No coordinator has responded in time. A change may have taken effect all the same."""


class Refused(TidewaterError):
    """The server has turned a request down."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message, code)
        self.message = message
        self.code = code

    def __str__(self) -> str:
        return self.message


class NotFound(Refused):
    """There is no such workload or log."""


class WorkloadFailed(TidewaterError):
    """A workload has failed, or was cancelled."""


class DependencyFailed(WorkloadFailed):
    """A workload can't start, because a stage before it has failed. It stays queued until a rerun of that succeeds."""
