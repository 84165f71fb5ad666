"""Commands and conditions whose failure ends the check."""

import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

COMMAND_TIMEOUT_S = 300
CONDITION_TIMEOUT_S = 90


class Failure(Exception):
    """A command, a request or a check has failed."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def run(*command: str | Path) -> str:
    """Returns the standard output of a command, and appends all its output to commands.log."""
    line = shlex.join(map(str, command))
    result = subprocess.run(["timeout", str(COMMAND_TIMEOUT_S), *command], capture_output=True, text=True)
    with open("commands.log", "a") as log:
        log.write(f"$ {line}\n{result.stdout}{result.stderr}")

    require(result.returncode == 0, f"{line}\n{result.stdout}{result.stderr}exit code {result.returncode}")
    return result.stdout


def wait_until(description: str, condition: Callable[[], object]) -> None:
    """Polls a condition until it is true and raises no `Failure`."""
    deadline = time.monotonic() + CONDITION_TIMEOUT_S
    reason = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except Failure as failure:
            reason = f": {failure}"
        time.sleep(0.5)
    raise Failure(f"timed out waiting until {description}{reason}")
