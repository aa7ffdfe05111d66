"""Runs members and tools for the tests of buckets."""

import base64
import http.client
import itertools
import json
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

# Nothing else listens in the namespace.
PORTS = itertools.count(2000, 2)


def require_isolation() -> None:
    """Ends the test if a request could leave this machine."""
    interfaces = [name for _, name in socket.if_nameindex()]
    if interfaces != ["lo"]:
        sys.exit(f"this test needs a network namespace with only the loopback interface, not {interfaces}")


def wait(what: str, is_done: Callable[[], object]) -> None:
    """Repeats a check until it succeeds."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(OSError):
            if is_done():
                return
        time.sleep(0.5)
    raise AssertionError(f"{what} has not come")


class Program:
    """The program with an environment, an archive and a directory of its own."""

    def __init__(self, archive: str, environment: dict[str, str]) -> None:
        self.path, self.archive, self.environment = sys.argv[1], archive, environment
        self.temporary = tempfile.TemporaryDirectory()
        self.folder = Path(self.temporary.name)
        self.port = next(PORTS)
        # Flags such as `key-file=keys`. The server's have the prefix `backup-`.
        self.files: list[str] = []

    def write(self, name: str, text: str) -> None:
        """Replaces a file as a whole."""
        (self.folder / "new").write_text(text)
        (self.folder / "new").replace(self.folder / name)

    def util(self, *arguments: str) -> tuple[bool, str]:
        """Returns whether a tool has succeeded, and its output."""
        command = [self.path, "util", *arguments, "--from", self.archive, *(f"--{flag}" for flag in self.files)]
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )
        return done.returncode == 0, done.stdout if done.returncode == 0 else done.stdout + done.stderr

    def log(self) -> str:
        return (self.folder / "log").read_text()

    @contextmanager
    def member(self) -> Iterator[None]:
        """Runs a member that writes the archive."""
        client, peer = (f"http://127.0.0.1:{port}" for port in (self.port, self.port + 1))
        command = [self.path, "--data-dir=data", f"--backup-to={self.archive}", f"--listen-peer-urls={peer}"]
        command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        command += [f"--backup-{flag}" for flag in self.files]
        with (self.folder / "log").open("ab") as log:
            member = subprocess.Popen(command, cwd=self.folder, env=self.environment, stderr=log)
        try:
            wait("a member", self.put)
            yield
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.log()}") from error
        finally:
            member.kill()
            member.wait()

    def put(self) -> int:
        """Writes a key and returns the revision."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request("POST", "/v3/kv/put", json.dumps({"key": base64.b64encode(b"k").decode()}))
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(response.read())
        return int(json.load(response)["header"]["revision"])

    def has(self, revision: int) -> bool:
        is_done, text = self.util("backup", "list", "-w", "json")
        return is_done and any(period["last_revision"] >= revision for period in json.loads(text))

    def archive_a_write(self) -> int:
        """Writes a key, and checks that the archive gets it without a gap."""
        revision = self.put()
        wait(f"revision {revision} in the archive", lambda: self.has(revision))
        is_valid, text = self.util("backup", "verify")
        assert is_valid, text
        return revision
