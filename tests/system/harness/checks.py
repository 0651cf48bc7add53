"""Failing a test with a message."""


class Failure(SystemExit):
    """Ends the test with exit code 1 and a message instead of a traceback."""

    def __init__(self, message: object) -> None:
        super().__init__(f"FAILED: {message}")


def require(condition: object, message: object) -> None:
    if not condition:
        raise Failure(message)


def expect(what: str, found: object, expected: object) -> None:
    """Fails unless the two values are equal, and prints the value if they are."""
    if found != expected:
        raise Failure(f"{what}: found {found}, expected {expected}")
    print(f"ok: {what}: {found}", flush=True)
